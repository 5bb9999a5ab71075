package cluster

import (
	"errors"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// TestLevels covers the cases that need only one build. test/upgrade runs two.
func TestLevels(t *testing.T) {
	t.Parallel()
	ctx, nodes := testCtx(t), newCluster(t, 3, nil)
	leader, others := leaderOf(t, nodes)

	joiner := newTestNode(t, "old")
	joiner.mustOpen(0, "127.0.0.1:1") // it finds no cluster by itself
	defer joiner.close()
	req := &wire.JoinReq{Node: joiner.id.ID, Name: joiner.name, Addr: joiner.addr, Level: wire.FeatureLevel - 1}
	var err error
	rig.Eventually(t, "no other change of the servers", func() bool {
		_, err = leader.c.serveJoin(ctx, req)
		return !wire.CodeOf(err).Retryable()
	})
	if wire.CodeOf(err) != wire.Code_WRONG_VERSION {
		t.Errorf("an older build joins: %v", err)
	}

	err = joiner.c.join(ctx, &wire.FindResp{Addr: leader.addr, Level: wire.OldestPeerLevel - 1})
	if !errors.Is(err, wire.ErrLevelTooOld) || !isPermanentRefusal(err) || joiner.c.record.Level() != 0 {
		t.Errorf("joining a cluster below the oldest level: %v", err)
	}

	var r Readiness
	dead := others[0]
	dead.close()
	rig.Eventually(t, "no other change of the servers", func() bool {
		r, err = leader.c.Levels.Check(ctx)
		return wire.CodeOf(err) != wire.Code_CHANGE_UNDER_WAY
	})
	if err != nil || r.Obstacle == nil || r.Obstacle.Code != wire.Code_UNAVAILABLE || !strings.Contains(r.Obstacle.Message, dead.id.ID) {
		t.Errorf("finalizing without a server: %+v, %v", r, err)
	}

	record, err := datadir.OpenRecord(dead.dir)
	rig.Must(t, err)
	rig.Must(t, record.RaiseLevel(wire.FeatureLevel+1))
	if _, err := datadir.LockDir(dead.dir); wire.CodeOf(err) != wire.Code_WRONG_VERSION {
		t.Errorf("a directory of a higher level: %v", err)
	}
}
