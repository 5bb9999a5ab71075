#!/bin/sh
# Installs the Python tools into an environment of their own, if it is missing, and the package
# from its folder into that environment. Also builds the TypeScript apps that the tests call.
set -e
cd "$(dirname "$0")/../../.."
env=$PWD/bin/python-env
tools='httpx pytest fastapi uvicorn mypy hatchling'
if [ "$(cat "$env/tools" 2>/dev/null)" != "$tools" ]; then
  rm -rf "$env"
  if command -v micromamba >/dev/null; then
    micromamba create -q -y -p "$env" -c conda-forge python=3.10 pip $tools >/dev/null # the oldest supported Python
  else
    python3 -m venv "$env"
    "$env/bin/python" -m pip install -q $tools
  fi
  echo "$tools" >"$env/tools"
fi
"$env/bin/python" -m pip install -q --no-index --no-build-isolation --root-user-action=ignore ./sdk/python

install() { npm install --prefer-offline --no-fund --no-audit --loglevel=error; }
(cd sdk/typescript && install && npm run --silent build)
(cd examples/agent-ts && install)
