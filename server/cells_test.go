package server_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/server"
)

// startCells starts a cluster of n cells, named first, c1, c2 and so on. Cell k has the nodes 3k to 3k+2. Only the
// first cell has slots until the cells are balanced.
func startCells(t testing.TB, n int, mux func() *server.Mux) *testCluster {
	t.Helper()
	c := startCluster(t, mux)
	for k := 1; k < n; k++ {
		c.addCell(fmt.Sprintf("c%d", k))
	}
	return c
}

// addCell starts three more nodes that form a new cell, and returns their indexes once they serve.
func (c *testCluster) addCell(name string) []int {
	c.t.Helper()
	nodes := []int{c.reserveNode(name), c.reserveNode(name), c.reserveNode(name)}
	must(c.t, c.openAll(nodes...))
	return nodes
}

// reserveNode prepares a further node of a cell for open, and returns its index.
func (c *testCluster) reserveNode(cell string) int {
	c.t.Helper()
	i := len(c.nodes)
	must(c.t, pki.Issue(c.pki, c.name(i), []string{"127.0.0.1"}))
	c.nodes, c.mgmt, c.user = append(c.nodes, nil), append(c.mgmt, freeAddr(c.t)), append(c.user, freeAddr(c.t))
	if c.cells == nil {
		c.cells = map[int]string{}
	}
	c.cells[i] = cell
	return i
}

// openAll opens nodes concurrently, as the nodes of a cell that has no majority need.
func (c *testCluster) openAll(nodes ...int) error {
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for k, i := range nodes {
		wg.Go(func() { errs[k] = c.open(i) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// closeAll stops nodes at once, without a drain.
func (c *testCluster) closeAll(nodes ...int) {
	var wg sync.WaitGroup
	for _, i := range nodes {
		wg.Go(func() { _ = c.nodes[i].Close() })
	}
	wg.Wait()
}
