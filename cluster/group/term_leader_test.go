package group

import (
	"log/slog"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/test/rig"
)

func TestSecondLeaderCountsOnceAlsoAfterARestart(t *testing.T) {
	stable := raft.NewInmemStore()
	start := func(storedTerm uint64) *termWatch {
		rig.Must(t, stable.SetUint64([]byte(raftlog.TermKey), storedTerm))
		w := &termWatch{log: slog.New(slog.DiscardHandler)}
		w.load(stable)
		return w
	}
	expect := func(w *termWatch, want uint64, leaders ...termLeader) {
		t.Helper()
		for _, l := range leaders {
			w.observe(l.term, l.id)
		}
		if got, last := w.report(); got != want {
			t.Errorf("after %v: %d conflicts (%s), want %d", leaders, got, last, want)
		}
	}
	first := start(1)
	expect(first, 0, termLeader{2, "a"}, termLeader{3, "b"}, termLeader{2, "a"}, termLeader{3, "b"})
	rig.Must(t, first.store(stable))
	expect(start(3), 1, termLeader{3, "c"}, termLeader{3, "b"}, termLeader{3, "c"})
	expect(start(2), 0, termLeader{3, "c"}) // Raft has not stored term 3, so a recovery may use it
}
