#!/bin/sh
# Installs the dependencies, with a fresh copy of the SDK, and builds the page.
set -e
cd "$(dirname "$0")"
rm -rf node_modules/baton-sdk
npm install --prefer-offline --no-fund --no-audit --loglevel=error
npm run --silent build
