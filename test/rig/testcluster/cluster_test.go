package testcluster_test

import (
	"slices"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// TestWriteMoveAndKill and the demo's TestPartitions are the only tests of make test that start nodes.
func TestWriteMoveAndKill(t *testing.T) {
	c := testcluster.Start(t, testcluster.Options{})
	ctx := rig.Context(t)
	s, err := c.Client().Open(ctx, baton.OpenOptions{ID: "alice"})
	rig.Must(t, err)
	increment := func(want int64) (node string) {
		t.Helper()
		sum, reply, err := s.Incr(ctx, "n", 1)
		if err != nil || sum != want {
			t.Fatalf("Incr returns %d, %v; want %d", sum, err, want)
		}
		return reply.Node
	}

	names := []string{c.Name(0), c.Name(1), c.Name(2)}
	target := (slices.Index(names, increment(1)) + 1) % len(names)

	operator := c.Admin()
	rig.Await(t, "the move", func() error {
		if s.Owner().Name == names[target] { // an attempt that timed out has moved it
			return nil
		}
		_, err := operator.Migrate(ctx, admin.MigrateRequest{Session: "alice", To: names[target]})
		return err
	})
	if node := increment(2); node != names[target] {
		t.Fatalf("%s serves the session after its move to %s", node, names[target])
	}

	c.Kill(target)
	if node := increment(3); node == names[target] {
		t.Fatalf("%s serves the session after its end", node)
	}
}
