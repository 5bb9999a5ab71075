#!/bin/sh
# Runs the tests that start no node on the package's source, with fixed seeds. The differential test of LangGraph runs
# beside the others, because each of the two keeps only one core busy.
set -e
cd "$(dirname "$0")/../../.."
sdk/python/tests/setup.sh tools
export BATON_BIN="${BATON_BIN:-$PWD/bin/baton}" PYTHONPATH="$PWD/sdk/python/src" PYTHONHASHSEED=0 BATON_SEED=1 BATON_ROUNDS=100

bin/python-env/bin/python sdk/python/tests/graphs/differential.py 8 &
differential=$!
status=0
bin/python-env/bin/pytest -q -m 'not nodes and not slow' sdk/python || status=$?
wait $differential || status=$?
exit $status
