package admin

import (
	"testing"
	"time"
)

// TestErasureDuringHandoff: both cells of a handoff keep copies of sessions, unless it has begun after their sweeps.
func TestErasureDuringHandoff(t *testing.T) {
	status := func(e NodeErasure, h *Handoff) *Status {
		st := &Status{Cells: []CellStatus{{Name: "a", Handoff: h}, {Name: "b"}, {Name: "c"}}}
		for _, c := range st.Cells {
			st.Nodes = append(st.Nodes, NodeStatus{ID: c.Name, Cell: c.Name, Reachable: true, Storage: Storage{Erasure: e}})
		}
		return st
	}
	steps := []NodeErasure{{}, {Swept: 1, SweptIndex: 2}, {Swept: 1, SweptIndex: 2, Erased: 2}}
	for seenAt, want := range []string{ErasureInHandoff, ErasureInHandoff, ErasureDone} {
		tracker := newErasureTracker([]CellErasure{{Cell: "a", Begun: 1}, {Cell: "b", Begun: 1}, {Cell: "c", Begun: 1}})
		var nodes []ErasureProgress
		var pending bool
		for i, e := range steps {
			var h *Handoff
			if i == seenAt {
				h = &Handoff{To: "b"}
			}
			nodes, pending = tracker.update(status(e, h), time.Now())
		}
		if pending || nodes[0].State != want || nodes[1].State != want || nodes[2].State != ErasureDone {
			t.Errorf("with a handoff at step %d: %+v, want %s for its cells", seenAt, nodes, want)
		}
	}
}
