package cluster

import (
	"strings"
	"testing"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/internal/wire"
)

func TestWhenACellMayForm(t *testing.T) {
	first := func(edit func(*wire.FindResp)) *wire.FindResp {
		a := &wire.FindResp{Node: "1", Name: "n1", Addr: "a:1", LeaderAddr: "a:1", Leads: true, Level: wire.FeatureLevel}
		edit(a)
		return a
	}
	for _, c := range []struct {
		name, cell string
		other      *wire.FindResp
		want       string
	}{
		{"a live cluster", "b", first(func(*wire.FindResp) {}), ""},
		{"no cluster", "b", &wire.FindResp{Node: "1", Empty: true}, "only in a running cluster"},
		{"only a follower", "b", first(func(a *wire.FindResp) { a.Leads = false }), "only in a running cluster"},
		{"only another cell", "b", first(func(a *wire.FindResp) { a.Cell = "c" }), "only in a running cluster"},
		{"a listed name", "b", first(func(a *wire.FindResp) { a.CellListed = true }), "has a cell named b"},
		{"a node's name in use", "b", first(func(a *wire.FindResp) { a.NodeNames = []string{"me"} }), "node of another cell"},
		{"the first cell beside an empty cell", "", &wire.FindResp{Node: "1", Cell: "b", Empty: true}, ""},
		{"the first cell beside a live cell", "", &wire.FindResp{Node: "1", Cell: "b"}, "has a cell named first"},
	} {
		node := &Cluster{cfg: Config{Name: "me"}, record: datadir.NewRecord(t.TempDir())}
		node.Levels = &Levels{cfg: &node.cfg, record: node.record}
		err := (&cellFinder{c: node, name: c.cell}).checkForm(survey{others: []*wire.FindResp{c.other}})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.name, err, c.want)
		}
	}
}
