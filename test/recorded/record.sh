#!/bin/sh
# Records what a release stores and sends, with that release's own code:
#
#   test/recorded/record.sh VERSION COMMIT [logs] [cluster] [wire] [names]
#
# It copies this tree's recorders into a source tree of the commit, runs them there, and writes the recordings into this tree.
# The cluster needs Node.js and Python. TREE names a source tree of the commit to use in place of a temporary one.
set -eu
[ $# -ge 2 ] || { echo "usage: $0 VERSION COMMIT [logs] [cluster] [wire] [names]" >&2; exit 2; }
cd "$(dirname "$0")/../.."
here=$PWD version=$1 commit=$2
shift 2
tree=${TREE:-}
if [ -z "$tree" ]; then
  tree=$(mktemp -d)
  trap 'rm -rf "$tree"' EXIT
  git archive "$commit" | tar x -C "$tree"
fi

lend() { (cd "$here" && tar c "$@") | tar x; }
run_tests() { go test -vet=off -trimpath -count=1 -timeout 20m "$@"; }

record_logs() {
  # From 0.8 on, the test stores call the recorder by themselves.
  grep -q recorder store/stores_test.go || lend store/stores_test.go
  lend store/recorder_test.go store/recorder_edges_test.go
  RAPID_SEED=1 BATON_RECORD_LOGS="$here/store/testdata/logs/$version.zst" run_tests -short ./store
}

record_cluster() {
  lend test/recorded/cluster_test.go test/recorded/facts_test.go test/recorded/recorder_test.go test/recorded/testdata/app.ts \
    test/recorded/testdata/app.py
  [ "$version" = 0.6 ] || lend test/recorded/logins_test.go # its logins are ordinary sessions
  make sdk
  "$here/sdk/python/tests/setup.sh" tools
  mkdir -p bin && ln -sfn "$here/bin/python-env" bin/python-env
  BATON_RECORD_CLUSTER="$here/test/recorded/testdata/$version" run_tests -run TestRecordCluster ./test/recorded
}

record_wire() {
  lend test/rig/recorded.go
  for package in cluster/internal/transport rpcnet/peer membership gateway/httpapi; do
    lend $package/recorded_test.go
    BATON_RECORD_WIRE=$version run_tests -run ^TestRecorded ./$package
    tar c "$package/testdata/wire/$version" | tar x -C "$here"
  done
}

record_names() {
  lend test/recorded/names_test.go test/recorded/names_list_test.go
  BATON_RECORD_NAMES="$here/test/recorded/testdata/$version/names.txt" run_tests -run TestRecordedNamesStay ./test/recorded
}

cd "$tree"
for part in ${*:-logs cluster wire names}; do "record_$part"; done
