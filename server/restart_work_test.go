package server

import (
	"path/filepath"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/test/rig"
)

// TestShutdownLeavesNothingToApply: a node that stops cleanly takes a snapshot, so its next start repeats no write.
func TestShutdownLeavesNothingToApply(t *testing.T) {
	t.Parallel()
	const writes = 100
	dir, ctx := t.TempDir(), t.Context()
	rig.Must(t, pki.Init(filepath.Join(dir, "pki")))
	rig.Must(t, pki.Issue(filepath.Join(dir, "pki"), "n1", []string{"127.0.0.1"}))
	n, client := openFormer(t, ctx, dir)
	s, err := client.Open(ctx, baton.OpenOptions{})
	rig.Must(t, err)
	for range writes {
		_, _, err = s.Incr(ctx, "n", 1)
		rig.Must(t, err)
	}
	rig.Must(t, n.Shutdown(ctx))
	n, _ = openFormer(t, ctx, dir)
	if applied := n.cluster.FSM().Backlog().Entries; applied >= writes {
		t.Errorf("the start has applied %d entries", applied)
	}
}
