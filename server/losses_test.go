package server_test

import (
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// A node that stops takes along its knowledge of who uses a session, so no session gives way right afterwards.
func TestQuotaEndsNoSessionAfterTheLossOfANode(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.Authorize = byName }})
	ctx := rig.Context(t)
	_, err := c.Admin().SetLimits(ctx, admin.LimitsChange{Identity: &admin.Quota{Sessions: 1}})
	rig.Must(t, err)
	ann := c.clientWith("ann", c.User[0])
	tab, err := ann.Open(ctx, baton.OpenOptions{Node: "n1", Disposable: true})
	rig.Must(t, err)
	rig.Must(t, tab.Detach(ctx))
	c.Kill(2)
	if _, err := ann.Open(ctx, baton.OpenOptions{Node: "n1"}); baton.CodeOf(err) != baton.CodeQuotaExceeded {
		t.Errorf("the second open: %v", err)
	}
}
