#!/bin/sh
# Runs the tests of the SDK, after installing its dependencies.
set -e
cd "$(dirname "$0")/.."
export BATON_BIN="${BATON_BIN:-$PWD/../../bin/baton}" # for the test kit
npm install --prefer-offline --no-fund --no-audit --loglevel=error
npm run --silent minify | cmp -s - ../../gateway/web/jsclient/baton.mjs ||
  { echo 'the client that nodes serve is not the one of sdk/typescript: run make jsclient' >&2; exit 1; }
npm test
node --test --test-force-exit --test-reporter=spec test/e2e.js
