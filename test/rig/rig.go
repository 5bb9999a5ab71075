// Package rig has what the tests of all packages share: checks, waits and free ports. It imports no part of
// Baton, so each package can use it. Package [github.com/baton-cluster/baton/test/rig/testcluster] starts real nodes.
package rig

import (
	"os"
	"testing"
)

// Must ends the test if err is not nil.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Quick reports whether make test runs the test. A long random test then runs only a few of its cases.
// Call it from the test, not from init, so that go test keeps the two results apart in its cache.
func Quick() bool { return os.Getenv("BATON_QUICK") != "" }
