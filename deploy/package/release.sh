#!/bin/sh
# release.sh VERSION [OS_ARCH] builds a release in dist/, and publishes nothing. With OS_ARCH it
# builds only that target's archive and Linux packages, and the clients only if CLIENTS is set.
# Missing programs are installed in TOOLS.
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

# pack_go_module archives the committed module as the files of a module proxy. Go itself writes them, so their checksums
# are those of the release's tag.
pack_go_module() (
  module=$(sed -n 's/^module //p' go.mod)
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  git clone -q --bare --no-tags . "$work/git"
  git -C "$work/git" update-ref "refs/tags/v$RELEASE" HEAD
  cd "$work"
  GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0="url.file://$work/git.insteadOf" GIT_CONFIG_VALUE_0="https://$module" \
    GOPRIVATE=$module GONOPROXY=$module GOMODCACHE=$work/cache GOFLAGS=-modcacherw go mod download "$module@v$RELEASE"
  mkdir -p "baton-go/$module/@v"
  for file in list "v$RELEASE.info" "v$RELEASE.mod" "v$RELEASE.zip"; do
    cp "cache/cache/download/$module/@v/$file" "baton-go/$module/@v"
  done
  tar -czf "$dist/baton-go-$RELEASE.tar.gz" baton-go
)

dist=$PWD/dist
need goreleaser goreleaser
if [ -n "$target" ]; then
  sed "s/targets: .*/targets: [$target]/" .goreleaser.yaml | build -
  [ -n "${CLIENTS:-}" ] || exit 0
else
  need helm kubernetes-helm
  build .goreleaser.yaml
  helm package deploy/helm/baton --version "$RELEASE" --app-version "$RELEASE" --destination "$dist"
fi
need npm nodejs
need hatchling hatchling
pack_go_module
(cd sdk/typescript && npm install --no-fund --no-audit --no-package-lock --silent && npm pack --silent --pack-destination "$dist")
(cd sdk/python && hatchling build -d "$dist")
cd "$dist"
shasum -a 256 -- *.tar.gz *.deb *.rpm *.tgz *.whl >checksums.txt
cat checksums.txt
