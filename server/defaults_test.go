package server_test

import (
	"fmt"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

func TestOneUserCannotFillANewCluster(t *testing.T) {
	t.Parallel()
	a := &accessCluster{ctx: rig.Context(t)}
	a.testCluster = startSingleNode(t, func(_ int, cfg *server.Config) {
		cfg.Authorize, cfg.DiskBudget, cfg.UserRate = byName, 16<<20, -1
	})
	fill := func(c *baton.Client, id string, shared bool) error {
		s, err := c.Open(a.ctx, baton.OpenOptions{ID: id, Shared: shared, TTL: baton.TTLNever})
		if err == nil {
			_, err = s.Put(a.ctx, "k", make([]byte, 900<<10))
		}
		return err
	}
	eve := a.clientWith("eve", a.User...)
	for _, shared := range []bool{false, true} {
		var err error
		for i := 0; err == nil; i++ {
			err = fill(eve, fmt.Sprint("eve-", shared, i), shared)
		}
		wantCode(t, err, wire.Code_QUOTA_EXCEEDED)
	}
	rig.Must(t, fill(a.clientWith("bob", a.User...), "bob", false))
}
