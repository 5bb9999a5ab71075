package cluster

import (
	"strings"
	"testing"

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
		node := &Cluster{cfg: Config{Name: "me"}, record: NewRecord(t.TempDir())}
		node.Levels = &Levels{cfg: &node.cfg, record: node.record}
		err := (&cellFinder{c: node, name: c.cell}).checkForm(survey{others: []*wire.FindResp{c.other}})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.name, err, c.want)
		}
	}
}

// Nodes that have neither voted nor joined may correct a mistyped name.
func TestRecordKeepsItsCell(t *testing.T) {
	r := &Record{dir: t.TempDir()}
	for _, step := range [][2]string{{"typo", "typo"}, {"first", ""}, {"b", "b"}, {"", "b"}} {
		if err := r.SetCell(step[0]); err != nil || r.Cell() != step[1] {
			t.Fatalf("SetCell(%q): cell %q, %v", step[0], r.Cell(), err)
		}
	}
	id := make([]byte, wire.IDBytes)
	if err := r.SetCluster(id, []byte("one")); err != nil {
		t.Fatal(err)
	}
	r, err := OpenRecord(r.dir)
	if err != nil || r.Cell() != "b" || string(r.GroupID()) != string(id)+"one" {
		t.Fatalf("%+v, %v", r, err)
	}
	if err := r.SetCell("c"); wire.CodeOf(err) != wire.Code_BAD_REQUEST {
		t.Errorf("another cell: %v", err)
	}
	if err := r.SetCluster(id, []byte("two")); wire.CodeOf(err) != wire.Code_WRONG_CLUSTER {
		t.Errorf("another log: %v", err)
	}
}
