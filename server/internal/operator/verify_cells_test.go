package operator

import (
	"slices"
	"testing"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

func TestVerifySeesSlotsWithoutOneHome(t *testing.T) {
	t.Parallel()
	handoff := &wire.Handoff{Generation: 1, Target: 1, First: 4000, Count: 96}
	first := func(count uint32, outgoing *wire.Handoff, ceded bool) slotClaims {
		list := &wire.CellList{Members: []*wire.CellMember{{}, {Id: 1}}}
		return slotClaims{&wire.CellRecord{Name: "first", Slots: []*wire.SlotRange{{Count: count}}, Outgoing: outgoing, Cells: list}, ceded}
	}
	empty := slotClaims{Record: &wire.CellRecord{Id: 1, Name: "b"}}
	expecting := slotClaims{Record: &wire.CellRecord{Id: 1, Name: "b", Incoming: handoff}}
	owning := slotClaims{Record: &wire.CellRecord{Id: 1, Name: "b", Slots: []*wire.SlotRange{{First: 4000, Count: 96}}}}
	for name, tc := range map[string]struct {
		claims []slotClaims
		slots  int
		want   []string
	}{
		"offered":              {[]slotClaims{first(4096, handoff, false), expecting}, 4096, nil},
		"ceded":                {[]slotClaims{first(4096, handoff, true), expecting}, 4096, nil},
		"owned":                {[]slotClaims{first(4096, handoff, true), owning}, 4096, nil},
		"forgotten":            {[]slotClaims{first(4000, nil, false), owning}, 4096, nil},
		"a cell is missing":    {[]slotClaims{first(4000, nil, false)}, 0, nil},
		"the first is missing": {[]slotClaims{owning}, 0, nil},
		"owned too early":      {[]slotClaims{first(4096, handoff, false), owning}, 4096, []string{"the slots 4000 to 4095 have several homes: first, b"}},
		"ceded to nobody":      {[]slotClaims{first(4096, handoff, true), empty}, 4096, []string{"the slots 4000 to 4095 have no home"}},
		"forgotten too early":  {[]slotClaims{first(4000, nil, false), expecting}, 4096, []string{"the slots 4000 to 4095 have no home"}},
	} {
		var v admin.Verdict
		checkHomes(&v, tc.claims)
		if v.Slots != tc.slots || !slices.Equal(v.Violations, tc.want) {
			t.Errorf("%s: %d slots checked, violations %q; want %d, %q", name, v.Slots, v.Violations, tc.slots, tc.want)
		}
	}
}

func TestVerifySeesStrayRows(t *testing.T) {
	t.Parallel()
	handoff := &wire.Handoff{First: 10, Count: 10}
	slots := []*wire.SlotRange{{Count: 20}}
	for name, tc := range map[string]struct {
		row  *wire.CellRow
		want int
	}{
		"one cell": {nil, 0},
		"home":     {&wire.CellRow{Record: &wire.CellRecord{Slots: slots}}, 0},
		"arriving": {&wire.CellRow{Record: &wire.CellRecord{Incoming: handoff}}, 0},
		"ceded":    {&wire.CellRow{Record: &wire.CellRecord{Slots: slots}, Ceded: &wire.OwnSlots{Handoff: handoff}}, 1},
		"foreign":  {&wire.CellRow{Record: &wire.CellRecord{Slots: []*wire.SlotRange{{Count: 15}}}}, 1},
	} {
		inSlot15 := func(h *wire.Handoff) int {
			if h.Contains(15) {
				return 1
			}
			return 0
		}
		if got := findStrayRows(tc.row, inSlot15); len(got) != tc.want {
			t.Errorf("%s: %q", name, got)
		}
	}
}
