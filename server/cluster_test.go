package server_test

import (
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// testCluster adds the helpers of this package's tests to a cluster.
type testCluster struct {
	*testcluster.Cluster
	t testing.TB
}

func startCluster(t testing.TB, opts testcluster.Options) *testCluster {
	t.Helper()
	return &testCluster{testcluster.Start(t, opts), t}
}

func TestSessionMovesAndKeepsItsState(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	s, err := c.Client(c.User[0]).Open(ctx, baton.OpenOptions{ID: "alice"})
	rig.Must(t, err)
	for i := 1; i <= 10; i++ {
		sum, _, err := s.Incr(ctx, "n", 1)
		rig.Must(t, err)
		if sum != int64(i) {
			t.Fatalf("sum %d after %d increments", sum, i)
		}
	}
	target := "n2"
	if s.Owner().Name == target {
		target = "n3"
	}
	c.moveTo(ctx, c.Admin(), "alice", target)
	sum, r, err := s.Incr(ctx, "n", 1)
	rig.Must(t, err)
	if sum != 11 || r.Node != target {
		t.Fatalf("after the move: %d on %s", sum, r.Node)
	}
	v, err := s.Get(ctx, "n")
	rig.Must(t, err)
	if string(v.Value) != "11" || v.Owner != target {
		t.Fatalf("read %q from %s", v.Value, v.Owner)
	}
	verdict := c.verify(ctx)
	if !verdict.OK || verdict.Checked == 0 {
		t.Fatalf("verify: %+v", verdict)
	}
}

// TestKeyValueMethods runs the same calls on nodes in this process and on processes of cmd/baton.
func TestKeyValueMethods(t *testing.T) {
	t.Parallel()
	for name, processes := range map[string]bool{"in this process": false, "on processes": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, testcluster.Options{Processes: processes})
			ctx := rig.Context(t)
			s, err := c.Client().Open(ctx, baton.OpenOptions{ID: "cart"})
			rig.Must(t, err)
			_, err = s.Put(ctx, "item", []byte("tea"))
			rig.Must(t, err)
			for _, want := range []bool{true, false} {
				swapped, _, err := s.CompareAndSet(ctx, "item", []byte("tea"), []byte("rice"))
				if err != nil || swapped != want {
					t.Fatalf("CompareAndSet returns %t, %v; want %t", swapped, err, want)
				}
			}

			owner := c.ownerIndex(s)
			c.Kill(owner)
			if v, err := s.Get(ctx, "item"); err != nil || string(v.Value) != "rice" {
				t.Fatalf("after the owner's end, Get returns %q, %v", v.Value, err)
			}
			rig.Must(t, c.Open(owner))
			for _, want := range []bool{true, false} {
				if found, _, err := s.Delete(ctx, "item"); err != nil || found != want {
					t.Fatalf("Delete returns %t, %v; want %t", found, err, want)
				}
			}
		})
	}
}
