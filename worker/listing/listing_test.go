package listing

import (
	"context"
	"encoding/json"
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func TestSessionIsListedOnceThroughoutAHandoff(t *testing.T) {
	tagged := func(order int64, departed bool) []state.Tagged {
		return []state.Tagged{{Rank: state.Rank{Order: order, ID: "chat:1"}, Departed: departed}}
	}
	const old, none = `{"sessions":[{"id":"chat:1","order":5}]}`, `{"sessions":[]}`
	for _, c := range []struct {
		name           string
		source, target []state.Tagged
		hasArrived     bool
		want           string
	}{
		{"on its way", tagged(5, true), nil, false, old},
		{"moves between the reads", tagged(5, false), tagged(5, false), true, old},
		{"has a lower order in its new cell", tagged(5, true), tagged(1, false), true, `{"sessions":[{"id":"chat:1","order":1}]}`},
		{"has lost the tag in its new cell", tagged(5, true), nil, true, none},
	} {
		cells := Cells(func(_ context.Context, r Request) ([]CellPage, error) {
			source := CellPage{Slots: [][2]uint32{{0, wire.Slots}}, Tagged: state.TagPage{Sessions: slices.Clone(c.source)}}
			target := CellPage{Tagged: state.TagPage{Sessions: c.target}}
			if c.hasArrived {
				target.Arrived = r.Departed
			}
			return []CellPage{source, target}, nil
		})
		page, err := cells.List(t.Context(), Options{Prefix: "chat:", Tag: "open", Limit: 1}, nil)
		if got, _ := json.Marshal(page); err != nil || string(got) != c.want {
			t.Errorf("%s: %s, %v; want %s", c.name, got, err, c.want)
		}
	}
}

func TestInvalidOptions(t *testing.T) {
	for _, o := range []Options{
		{Tag: "open"},
		{Tag: "open", Prefix: "chat"},
		{Tag: "\xff", Prefix: "chat:"},
		{Tag: "open", Prefix: "chat:", Identity: "ada"},
		{Tag: "open", Prefix: "chat:", OpenedBy: "user"},
		{Tag: "user:ada", Prefix: "chat:", OpenedBy: "ada"},
		{Tag: "open", Prefix: "chat:", After: "chat:1"},
		{Tag: "open", Prefix: "chat:", After: "9007199254740992:chat:1"},
		{OpenedBy: "user"},
		{Limit: limitMax + 1},
	} {
		if _, err := Cells(nil).List(t.Context(), o, nil); wire.CodeOf(err) != wire.Code_BAD_REQUEST {
			t.Errorf("%+v: %v", o, err)
		}
	}
}
