package server_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// TestWipedNodeTakesItsPlaceAgain: a node without its data joins as a new server in
// the place of the former one, of which nothing stays on record.
func TestWipedNodeTakesItsPlaceAgain(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	s, err := c.Client().Open(ctx, baton.OpenOptions{ID: "erin"})
	rig.Must(t, err)
	_, err = s.Put(ctx, "k", []byte("v"))
	rig.Must(t, err)
	gone := c.ownerIndex(s)
	former := c.Nodes[gone].ID()
	rig.Must(t, c.Nodes[gone].Close())
	rig.Must(t, os.RemoveAll(filepath.Join(c.Dir, c.Name(gone))))
	rig.Must(t, c.Open(gone))
	if c.Nodes[gone].ID() == former {
		t.Fatal("its id is used again")
	}
	for operator := c.Admin(); ; {
		st, err := operator.Status(ctx)
		voters := 0
		for _, n := range st.Nodes {
			if n.Voter {
				voters++
			}
		}
		if err == nil && st.Healthy && len(st.Nodes) == 3 && voters == 3 {
			break
		}
		if ctx.Err() != nil {
			t.Fatalf("not whole again: %+v, %v", st.Nodes, err)
		}
		time.Sleep(50 * time.Millisecond)
	}
	v, err := s.Get(ctx, "k")
	rig.Must(t, err)
	if string(v.Value) != "v" {
		t.Fatalf("read %q", v.Value)
	}
	verdict := c.verify(ctx)
	if !verdict.OK || len(verdict.Hashes) != 3 {
		t.Fatalf("verify: %+v", verdict)
	}
}

// TestReplacedNodeIsNoFault: a node is stopped and replaced by one with an empty disk. What
// is still on record of it does not make the cluster look ill, nor pass for the new node.
func TestReplacedNodeIsNoFault(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	s, err := c.Client().Open(ctx, baton.OpenOptions{Node: "n1"})
	rig.Must(t, err)
	rig.Must(t, c.Nodes[2].Shutdown(ctx))
	rig.Must(t, os.RemoveAll(filepath.Join(c.Dir, c.Name(2))))
	rig.Must(t, c.Open(2))
	for operator := c.Admin(); ; time.Sleep(20 * time.Millisecond) {
		st, err := operator.Status(ctx)
		rig.Must(t, err)
		voters := 0
		for _, n := range st.Nodes {
			if n.Voter {
				voters++
			}
		}
		if voters == 3 {
			if len(st.Nodes) != 3 {
				t.Errorf("%d nodes: %+v", len(st.Nodes), st.Nodes)
			}
			c.moveTo(ctx, operator, s.ID(), "n3")
			return
		}
	}
}

// TestRefusedLeave: a node that may not leave goes on as before, with new sessions.
func TestRefusedLeave(t *testing.T) {
	t.Parallel()
	c, ctx := startCluster(t, testcluster.Options{}), rig.Context(t)
	rig.Must(t, c.Nodes[2].Close())
	if err := c.Nodes[1].Leave(ctx); wire.CodeOf(err) != wire.Code_QUORUM_AT_RISK {
		t.Fatalf("one of the last two leaves: %v", err)
	}
	for operator := c.Admin(); ; time.Sleep(20 * time.Millisecond) {
		st, err := operator.Status(ctx)
		rig.Must(t, err)
		i := slices.IndexFunc(st.Nodes, func(n admin.NodeStatus) bool { return n.Name == "n2" })
		if i >= 0 && st.Nodes[i].State == "active" {
			return
		}
	}
}

func TestClusterThatHasShrunkIsHealthy(t *testing.T) {
	t.Parallel()
	c, ctx := startCluster(t, testcluster.Options{}), rig.Context(t)
	operator := c.Admin()
	_, err := operator.SetLimits(ctx, admin.LimitsChange{Tuning: admin.Tuning{TargetVoters: 1}})
	rig.Must(t, err)
	for _, n := range c.Nodes[1:] {
		rig.Must(t, n.Leave(ctx))
		rig.Must(t, n.Close())
	}
	rig.Await(t, "the health of the last node", func() error {
		st, err := operator.Status(ctx)
		if err == nil && !st.Healthy {
			err = errors.New(st.WhyUnhealthy(0))
		}
		return err
	})
}
