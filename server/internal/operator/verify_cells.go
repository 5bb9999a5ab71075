package operator

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// verify merges the verdicts of all cells, and checks that each slot has one home.
func (a allCells) verify(ctx context.Context, req struct{}) (admin.Verdict, error) {
	out := admin.Verdict{Violations: []string{}, Unreachable: []string{}}
	var responding []*wire.CellMember
	for _, r := range callAllCells(ctx, a.o, admin.MethodVerify, req) {
		if r.err != nil {
			out.UnreachableCells = append(out.UnreachableCells, r.cell.GetName())
			continue
		}
		responding = append(responding, r.cell)
		out.Checked += r.resp.Checked
		out.DoubleOwned += r.resp.DoubleOwned
		out.Overlaps += r.resp.Overlaps
		out.Hashes = append(out.Hashes, r.resp.Hashes...)
		out.Unreachable = append(out.Unreachable, r.resp.Unreachable...)
		for _, v := range r.resp.Violations {
			out.Violations = append(out.Violations, fmt.Sprintf("cell %s: %s", r.cell.GetName(), v))
		}
	}
	if len(responding) == 0 {
		return admin.Verdict{}, wire.Errorf(wire.Code_UNAVAILABLE, "no cell has a majority at the moment: retry")
	}
	if claims := a.collectClaims(ctx, responding); claims != nil {
		checkHomes(&out, claims)
	}
	out.OK = len(out.Violations) == 0
	return out, nil
}

// slotClaims is a cell's current record, without its workers.
type slotClaims struct {
	Record *wire.CellRecord `json:"record"`
	Ceded  bool             `json:"ceded"` // the cell no longer serves the slots of Record.Outgoing
}

var methodClaims = admin.Method[struct{}, slotClaims]{Path: "/slot-claims", Access: admin.Inspects}

func (a allCells) readClaims(ctx context.Context, _ struct{}) (c slotClaims, err error) {
	err = a.o.cfg.CatchUp(ctx)
	a.o.cells.read(func(cells state.Cells) { c = slotClaims{cells.Own(), cells.Row().GetCeded() != nil} })
	return c, err
}

// claimsRoundsMax bounds the rounds of collectClaims.
const claimsRoundsMax = 10

// collectClaims returns the claims that the cells had at one instant, or nil. It reads them until two rounds
// in a row are equal (Afek et al., "Atomic snapshots of shared memory", 1993).
func (a allCells) collectClaims(ctx context.Context, cells []*wire.CellMember) []slotClaims {
	var previous []slotClaims
	for range claimsRoundsMax {
		var claims []slotClaims
		for _, r := range forEachCell(cells, func(cell uint32) (slotClaims, error) { return callCell(ctx, a.o, cell, methodClaims, struct{}{}) }) {
			if r.err != nil {
				return nil
			}
			claims = append(claims, r.resp)
		}
		if slices.EqualFunc(previous, claims, func(a, b slotClaims) bool {
			return a.Record.GetVersion() == b.Record.GetVersion() && a.Ceded == b.Ceded
		}) {
			return claims
		}
		previous = claims
	}
	return nil
}

// checkHomes detects slots with several homes. If it has the claims of all cells, it also detects slots that
// have no home and are not on their way to one, and sets v.Slots. claims is sorted by cell.
func checkHomes(v *admin.Verdict, claims []slotClaims) {
	records := map[uint32]*wire.CellRecord{}
	for _, c := range claims {
		records[c.Record.GetId()] = c.Record
	}
	list := claims[0].Record.GetCells()
	complete := list != nil && !slices.ContainsFunc(list.GetMembers(), func(m *wire.CellMember) bool { return records[m.GetId()] == nil })
	if complete {
		v.Slots = wire.Slots
	}
	v.Violations = append(v.Violations, describeSlots(func(slot uint32) string {
		var homes []string
		arrives := false
		for _, c := range claims {
			if h := c.Record.GetOutgoing(); c.Ceded && h.Contains(slot) {
				arrives = arrives || records[h.GetTarget()].GetIncoming().Contains(slot)
			} else if hasSlot(c.Record, slot) {
				homes = append(homes, c.Record.GetName())
			}
		}
		switch {
		case len(homes) > 1:
			return "have several homes: " + strings.Join(homes, ", ")
		case len(homes) == 0 && complete && !arrives:
			return "have no home"
		}
		return ""
	})...)
}

// findStrayRows describes the slots in which a cell has sessions, although the slots are neither its own nor
// arriving. row is the cell's state, or nil; sessionsIn is state.Cells.SessionsIn.
func findStrayRows(row *wire.CellRow, sessionsIn func(*wire.Handoff) int) []string {
	if row == nil {
		return nil
	}
	own := row.GetRecord()
	return describeSlots(func(slot uint32) string {
		ceded := row.GetCeded().GetHandoff().Contains(slot)
		if (ceded || !hasSlot(own, slot) && !own.GetIncoming().Contains(slot)) && sessionsIn(&wire.Handoff{First: slot, Count: 1}) > 0 {
			return "have sessions here, but belong to another cell"
		}
		return ""
	})
}

func hasSlot(r *wire.CellRecord, slot uint32) bool {
	return slices.ContainsFunc(
		r.GetSlots(),
		func(run *wire.SlotRange) bool { return slot >= run.GetFirst() && slot-run.GetFirst() < run.GetCount() },
	)
}

// describeSlots returns one line for each run of slots for which fault returns the same text, other than "".
func describeSlots(fault func(slot uint32) string) (lines []string) {
	first, text := uint32(0), ""
	for slot := range uint32(wire.Slots + 1) {
		next := ""
		if slot < wire.Slots {
			next = fault(slot)
		}
		if next == text {
			continue
		}
		if text != "" {
			lines = append(lines, fmt.Sprintf("the slots %d to %d %s", first, slot-1, text))
		}
		first, text = slot, next
	}
	return lines
}
