package server_test

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// The cluster's values override those of a running node, and are still there after its restart.
func TestTuningOverridesTheConfiguration(t *testing.T) {
	t.Parallel()
	ctx := rig.Context(t)
	c := startSingleNode(t, func(_ int, cfg *server.Config) {
		cfg.HandlerTimeout = -1
		cfg.SleepAfter = -1
		cfg.ConfirmedReads = true
		cfg.Mux = handlers.KV()
		cfg.Mux.Handle("hang", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
			<-tx.Context().Done()
			return nil, nil
		})
	})
	_, err := c.Admin().SetLimits(ctx, admin.LimitsChange{Tuning: admin.Tuning{
		HandlerTimeoutUS: (200 * time.Millisecond).Microseconds(),
		SleepAfterUS:     time.Second.Microseconds(),
		ConfirmedReads:   new(false),
	}})
	rig.Must(t, err)
	s, err := c.Client(c.User[0]).Open(ctx, baton.OpenOptions{})
	rig.Must(t, err)
	rig.Eventually(t, "a read under the lease", func() bool {
		v, err := s.Get(ctx, "k")
		return err == nil && v.Leased
	})
	_, err = s.Call(ctx, "hang", nil)
	wantCode(t, err, wire.Code_HANDLER_TIMEOUT)
	rig.Must(t, s.Detach(ctx))

	rig.Must(t, c.Nodes[0].Close())
	rig.Must(t, c.Open(0))
	op := c.Admin()
	rig.Eventually(t, "the session's sleep", func() bool {
		st, err := op.Status(ctx)
		return err == nil && st.Sessions.Asleep == 1
	})
	top, err := op.Top(ctx, admin.TopRequest{})
	if err != nil || len(top.Sessions) != 1 || top.Sessions[0].Node != "(asleep)" {
		t.Errorf("top lists %+v, %v", top.Sessions, err)
	}
}

func TestTuningChangesTheNumberOfVoters(t *testing.T) {
	t.Parallel()
	ctx := rig.Context(t)
	c := startCluster(t, testcluster.Options{Size: 1, Edit: func(i int, cfg *server.Config) {
		cfg.TargetVoters = 1
		cfg.Expect = 1 - i
		cfg.Tuning.UserRate = int64(i+1) << 20
	}})
	rig.Must(t, c.Open(c.Reserve("")))
	op := c.Admin()
	l, err := op.SetLimits(ctx, admin.LimitsChange{Tuning: admin.Tuning{TargetVoters: 2}})
	if err != nil || l.Tuning.UserRate != 1<<20 {
		t.Fatalf("the tuning is %+v, and should have the rate of the first node: %v", l.Tuning, err)
	}
	rig.Eventually(t, "the second vote", func() bool {
		st, err := op.Status(ctx)
		return err == nil && len(st.Nodes) == 2 && st.Nodes[0].Voter && st.Nodes[1].Voter
	})
}
