package server_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

// TestWipedNodeTakesItsPlaceAgain: a node without its data joins as a new server in
// the place of the former one, of which nothing stays on record.
func TestWipedNodeTakesItsPlaceAgain(t *testing.T) {
	t.Parallel()
	c := startCluster(t, nil)
	ctx := testContext(t)
	s, err := c.client().Open(ctx, baton.OpenOptions{ID: "erin"})
	must(t, err)
	_, err = s.Put(ctx, "k", []byte("v"))
	must(t, err)
	gone := c.ownerIndex(s)
	former := c.nodes[gone].ID()
	must(t, c.nodes[gone].Close())
	must(t, os.RemoveAll(filepath.Join(c.dir, c.name(gone))))
	must(t, c.open(gone))
	if c.nodes[gone].ID() == former {
		t.Fatal("its id is used again")
	}
	for operator := c.admin(); ; {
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
	must(t, err)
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
	c := startCluster(t, nil)
	ctx := testContext(t)
	s, err := c.client().Open(ctx, baton.OpenOptions{Node: "n1"})
	must(t, err)
	must(t, c.nodes[2].Shutdown(ctx))
	must(t, os.RemoveAll(filepath.Join(c.dir, c.name(2))))
	must(t, c.open(2))
	for operator := c.admin(); ; time.Sleep(20 * time.Millisecond) {
		st, err := operator.Status(ctx)
		must(t, err)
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
	c, ctx := startCluster(t, nil), testContext(t)
	must(t, c.nodes[2].Close())
	if err := c.nodes[1].Leave(ctx); wire.CodeOf(err) != wire.Code_QUORUM_AT_RISK {
		t.Fatalf("one of the last two leaves: %v", err)
	}
	for operator := c.admin(); ; time.Sleep(20 * time.Millisecond) {
		st, err := operator.Status(ctx)
		must(t, err)
		i := slices.IndexFunc(st.Nodes, func(n admin.NodeStatus) bool { return n.Name == "n2" })
		if i >= 0 && st.Nodes[i].State == "active" {
			return
		}
	}
}
