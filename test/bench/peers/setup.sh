#!/bin/sh
# Installs Restate, Rivet, all SDKs and SeaweedFS, as far as they are missing.
set -e
cd "$(dirname "$0")/../../.."
install() { npm install --prefer-offline --no-fund --no-audit --loglevel=error "$@"; }
(cd sdk/typescript && install && npm run --silent build)
test/backup/setup.sh
cd test/bench/peers
install --ignore-scripts # the install script of a dependency of Restate sends telemetry
