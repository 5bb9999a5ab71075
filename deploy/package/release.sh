#!/bin/sh
# release.sh VERSION [OS_ARCH] builds a release in dist/, and publishes nothing. With OS_ARCH it
# builds only that target's archive and Linux packages. Missing programs are installed in TOOLS.
set -eu
cd "$(dirname "$0")/../.."
export RELEASE="$1"
# goreleaser does not read the commit of a repository that has no remote.
COMMIT=$(git describe --always --dirty --abbrev=40 --exclude "*")
export COMMIT
target=${2:-}
tools=${TOOLS:-$PWD/bin/tools}

# need PROGRAM PACKAGE installs the program from conda-forge unless it is on PATH.
need() {
  PATH=$PATH:$tools/$1/bin
  command -v "$1" >/dev/null && return
  micromamba create -q -y -p "$tools/$1" -c conda-forge "$2" >/dev/null ||
    { echo "release.sh: put $1 on PATH, or install micromamba" >&2; exit 1; }
}

# A snapshot takes its version from RELEASE, so it needs neither a tag nor a remote.
build() { goreleaser release --snapshot --clean --parallelism 1 --timeout 1h --config "$1"; }

need goreleaser goreleaser
if [ -n "$target" ]; then
  sed "s/targets: .*/targets: [$target]/" .goreleaser.yaml | build -
  exit
fi
need helm kubernetes-helm
need npm nodejs
need hatchling hatchling

build .goreleaser.yaml
dist=$PWD/dist
helm package deploy/helm/baton --version "$RELEASE" --app-version "$RELEASE" --destination "$dist"
(cd sdk/typescript && npm install --no-fund --no-audit --no-package-lock --silent && npm pack --silent --pack-destination "$dist")
(cd sdk/python && hatchling build -d "$dist")
cd "$dist"
shasum -a 256 -- *.tar.gz *.deb *.rpm *.tgz *.whl >checksums.txt
cat checksums.txt
