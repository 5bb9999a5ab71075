package server_test

import (
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/server"
)

// A node that stops takes along its knowledge of who uses a session, so no session gives way right afterwards.
func TestQuotaEndsNoSessionAfterTheLossOfANode(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, func(_ int, cfg *server.Config) { cfg.Authorize = byName })
	ctx := testContext(t)
	_, err := c.admin().SetLimits(ctx, admin.LimitsChange{Identity: &admin.Quota{Sessions: 1}})
	must(t, err)
	ann := c.clientWith("ann", c.user[0])
	tab, err := ann.Open(ctx, baton.OpenOptions{Node: "n1", Disposable: true})
	must(t, err)
	must(t, tab.Detach(ctx))
	c.closeAll(2)
	if _, err := ann.Open(ctx, baton.OpenOptions{Node: "n1"}); baton.CodeOf(err) != baton.CodeQuotaExceeded {
		t.Errorf("the second open: %v", err)
	}
}
