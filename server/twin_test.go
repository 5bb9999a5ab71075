package server

import (
	"net"
	"testing"

	"github.com/baton-cluster/baton/handlers"
)

// TestNoTwinOfItself: a node that looks for a copy of itself, and reaches itself by a name
// that stands for all nodes, goes on.
func TestNoTwinOfItself(t *testing.T) {
	t.Parallel()
	n, _ := openSole(t, handlers.KV())
	_, port, err := net.SplitHostPort(n.mgmtAddr)
	check(t, err)
	if _, err := n.locator.FindTwin(t.Context(), []string{"localhost:" + port}); err != nil {
		t.Error(err)
	}
}
