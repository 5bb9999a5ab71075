#!/bin/sh
# Installs what the tests in browsers need, if it is missing: the library that drives
# browsers, and Debian's Chromium and Firefox, or the packages that are named.
set -e
cd "$(dirname "$0")"
[ -d node_modules/puppeteer-core ] || npm install --no-fund --no-audit --loglevel=error
missing=
for p in ${*:-chromium firefox-esr}; do command -v "$p" >/dev/null || missing="$missing $p"; done
[ "$missing" ] || exit 0
sudo=; [ "$(id -u)" = 0 ] || sudo=sudo
$sudo apt-get update -qq
$sudo env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $missing
