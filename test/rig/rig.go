// Package rig has what the tests of all packages share: checks, waits and free ports. It imports no part of
// Baton, so each package can use it. Package [github.com/baton-cluster/baton/test/rig/testcluster] starts real nodes.
package rig

import (
	"testing"
)

// Must ends the test if err is not nil.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
