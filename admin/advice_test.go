package admin_test

import (
	"strings"
	"testing"

	"github.com/baton-cluster/baton/admin"
)

// TestAdviceOnDrainedNodes says that they take sessions when no other node does.
func TestAdviceOnDrainedNodes(t *testing.T) {
	for other, want := range map[string]string{
		"active": "n1 takes no sessions, because it was drained by ann: baton undrain n1",
		"fenced": "n1 takes sessions only while no other node does, because it was drained by ann: baton undrain n1",
	} {
		got := (&admin.Status{Nodes: []admin.NodeStatus{{Name: "n1", State: "draining", DrainedBy: "ann"}, {Name: "n2", State: other}}}).Advice()
		if len(got) != 1 || got[0] != want {
			t.Errorf("beside one that is %s: %q", other, got)
		}
	}
}

func TestNodeWithSessionsIsNotCalledDrained(t *testing.T) {
	st := admin.Status{
		Nodes: []admin.NodeStatus{{Name: "n1", State: "draining", DrainedBy: "ann", Sessions: 7}, {Name: "n2", State: "active"}},
	}
	if got := st.Advice(); len(got) != 1 ||
		got[0] != "n1 takes no sessions, because ann began to drain it, and it still has 7: baton undrain n1" {
		t.Errorf("%q", got)
	}
}

// One full cell refuses its sessions' growth, however much room the others have.
func TestAdviceNamesTheFullCell(t *testing.T) {
	st := admin.Status{DiskBudget: admin.Budget{Used: 99, Limit: 200}, Cells: []admin.CellStatus{
		{Name: "first", DiskBudget: admin.Budget{Used: 4, Limit: 100}}, {Name: "b", DiskBudget: admin.Budget{Used: 95, Limit: 100}},
	}}
	if got := st.Advice(); len(got) != 1 || !strings.Contains(got[0], "disk budget of cell b is 95% full") {
		t.Errorf("advice: %q", got)
	}
}
