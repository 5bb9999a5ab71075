package cluster

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// FuzzWithdrawals: what the stable store holds of withdrawals is read whole, or
// refused.
func FuzzWithdrawals(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte{0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 9})
	f.Add([]byte{0, 0, 0})
	f.Fuzz(func(t *testing.T, data []byte) {
		c := &Cluster{fsm: fsm.New(nil)}
		c.cfg.Clock = env.OSClock{}
		stable := raft.NewInmemStore()
		rig.Must(t, stable.Set(withdrawnKey, data))
		err := c.openPromises(stable)
		if (err == nil) != (len(data)%8 == 0) {
			t.Fatalf("%d bytes: %v", len(data), err)
		}
		if err != nil {
			return
		}
		for _, incarnation := range c.promises.synced {
			g := c.promises.server.GrantRenewal(
				0,
				lease.Renewal{Incarnation: incarnation, T: lease.TMin},
				lease.Facts{Current: true, CaughtUp: true},
			)
			if g != wire.Code_LEASE_WITHDRAWN {
				t.Fatalf("incarnation %d, which was withdrawn, is promised something", incarnation)
			}
		}
	})
}
