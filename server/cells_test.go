package server_test

import (
	"fmt"
	"testing"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// startCells starts a cluster of n cells, named first, c1, c2 and so on. Cell k has the nodes 3k to 3k+2. Only the
// first cell has slots until the cells are balanced.
func startCells(t testing.TB, n int, mux func() *handlers.Mux) *testCluster {
	t.Helper()
	c := startCluster(t, testcluster.Options{Mux: mux})
	for k := 1; k < n; k++ {
		c.AddCell(fmt.Sprintf("c%d", k))
	}
	return c
}
