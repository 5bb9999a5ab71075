package cells

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// handoffSlotsMax bounds the slots of one handoff. Each handoff scans all of the source's sessions, so larger
// handoffs are cheaper. Smaller ones bound the parcels that the source keeps, and the sessions whose lookups take
// an extra hop.
const handoffSlotsMax = wire.Slots / 16

// Shares returns the number of slots that each cell should have, by id. The active cells share the slots equally,
// and lower ids get the remainder.
func Shares(cells state.Cells) map[uint32]int {
	var active []uint32
	for _, m := range cells.List().GetMembers() {
		retired := m.GetId() != cells.ID() && cells.Record(m.GetId()).GetRetired() || m.GetId() == cells.ID() && cells.Own().GetRetired()
		if m.GetState() == wire.CellState_CELL_STATE_ACTIVE && !retired {
			active = append(active, m.GetId())
		}
	}
	shares := map[uint32]int{}
	for i, id := range active {
		shares[id] = wire.Slots / len(active)
		if i < wire.Slots%len(active) {
			shares[id]++
		}
	}
	return shares
}

// planHandoffs returns the handoffs that would bring this cell closer to its share, one for each possible target,
// the neediest first. There are none while the cell has an outgoing handoff.
func planHandoffs(cells state.Cells) (plans []*wire.Handoff) {
	own, shares := cells.Own(), Shares(cells)
	excess := own.SlotCount() - shares[own.GetId()]
	if excess <= 0 || own.GetOutgoing() != nil || cells.List().GetPaused() {
		return nil
	}
	lacks := map[uint32]int{}
	for _, other := range cells.Others() {
		id := other.GetId()
		lacks[id] = shares[id] - other.SlotCount() + int(other.GetOutgoing().GetCount())
		if lacks[id] > 0 && other.GetIncoming() == nil {
			first, count := lastSlots(own.GetSlots(), uint32(min(excess, lacks[id], handoffSlotsMax)))
			plans = append(
				plans,
				&wire.Handoff{Generation: own.GetGeneration() + 1, Source: own.GetId(), Target: id, First: first, Count: count},
			)
		}
	}
	slices.SortStableFunc(plans, func(a, b *wire.Handoff) int { return lacks[b.GetTarget()] - lacks[a.GetTarget()] })
	return plans
}

// lastSlots returns the highest run of consecutive slots, of at most limit slots. runs is sorted and not empty.
func lastSlots(runs []*wire.SlotRange, limit uint32) (first, count uint32) {
	last := runs[len(runs)-1]
	end := last.GetFirst() + last.GetCount()
	first = end
	for _, run := range slices.Backward(runs) {
		if run.GetFirst()+run.GetCount() == first {
			first = run.GetFirst()
		}
	}
	count = min(end-first, limit)
	return end - count, count
}

// expectedHandoff returns a handoff that another cell expects and this cell can offer, or nil. An earlier leader
// may have begun it.
func expectedHandoff(cells state.Cells) *wire.Handoff {
	own := cells.Own()
	for _, other := range cells.Others() {
		if h := other.GetIncoming(); h != nil && h.GetSource() == own.GetId() && h.GetGeneration() == own.GetGeneration()+1 {
			return h
		}
	}
	return nil
}
