package checker

import "testing"

func TestPositionsAreComparedWithinACell(t *testing.T) {
	cells := map[string]string{"n1": "first", "n2": "first", "n4": "b"}
	for name, tc := range map[string]struct {
		cells  map[string]string
		second string // owner
		want   int
	}{
		"one cell":       {nil, "n4", 1},
		"the same cell":  {cells, "n2", 1},
		"another cell":   {cells, "n4", 0},
		"a removed cell": {cells, "n7", 0},
	} {
		var f Findings
		f.checkIntervals(&History{Cells: tc.cells, Ops: []Op{
			{Session: "s", Kind: KindPut, Acked: true, Epoch: 1, Index: 900, Owner: "n1"},
			{Session: "s", Kind: KindPut, Acked: true, Epoch: 2, Index: 100, Owner: tc.second},
		}})
		if f.DoubleOwned != tc.want {
			t.Errorf("%s: %v", name, f.Violations)
		}
	}
}
