package server_test

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/archive"
	"github.com/baton-cluster/baton/test/rig"
)

// TestLargeSessionChangesCells: a session of 100 MB, or 4 MB with -short, moves to another cell while its client appends.
func TestLargeSessionChangesCells(t *testing.T) {
	t.Parallel()
	const entryBytes = 100_000
	size := 100_000_000
	if testing.Short() {
		size = 4_000_000
	}
	c := startCells(t, 2, func() *handlers.Mux {
		mux := handlers.KV()
		archive.Register(mux)
		return mux
	})
	ctx, a, id := rig.Context(t), c.Admin(), "large"
	for cellOfID(id) != 1 {
		id += "r"
	}
	s, err := c.Client().Open(ctx, baton.OpenOptions{ID: id, TTL: baton.TTLNever})
	rig.Must(t, err)
	w := archive.NewWriter(s)
	for w.Entries() < size/entryBytes {
		rig.Must(t, w.Add(ctx, entryBytes))
	}
	rig.Must(t, retryUntilFinal(ctx, func() error { return a.BalanceCells(ctx) }))
	began, before, longest := time.Now(), w.Entries(), time.Duration(0)
	for moved := false; !moved; {
		moved = ownerOf(s) >= 3
		sent := time.Now()
		rig.Must(t, w.Add(ctx, 1000))
		longest = max(longest, time.Since(sent))
	}
	t.Logf("%d appends in the %v of the move; the longest took %v", w.Entries()-before, time.Since(began), longest)
	rig.Must(t, w.Check(ctx))
	rig.Eventually(t, "the handoff has ended", func() bool {
		st, _ := a.Cells(ctx)
		return st.Settled
	})
	if v := c.verify(ctx); !v.OK {
		t.Fatalf("%+v", v)
	}
}
