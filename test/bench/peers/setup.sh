#!/bin/sh
# Installs Restate, Rivet, all SDKs, SeaweedFS, and a Node.js that runs TypeScript files, as far as they are missing.
set -e
cd "$(dirname "$0")/../../.."
PATH=$PWD/bin/node-env/bin:$PATH
if ! node -e 'process.exit(process.features.typescript ? 0 : 1)' 2>/dev/null; then
  if ! command -v micromamba >/dev/null; then
    echo "setup.sh: put Node.js 22.18 or later on PATH, or install micromamba" >&2
    exit 1
  fi
  micromamba create -q -y -p "$PWD/bin/node-env" -c conda-forge nodejs=24 >/dev/null
fi
install() { npm install --prefer-offline --no-fund --no-audit --loglevel=error "$@"; }
(cd sdk/typescript && install && npm run --silent build)
test/backup/setup.sh
cd test/bench/peers
install --ignore-scripts # the install script of a dependency of Restate sends telemetry
