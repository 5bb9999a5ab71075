package state

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// A recovered cell has lost commits that other cells have seen. It serves nothing until it has fenced its former log in
// all other cells, reconciled its record with theirs, and purged the sessions of the slots that it no longer has (C10).
// See "Recovery" in internal/leader/cells/DESIGN.md.

const (
	// EpochLeap is added to the epoch counter of a recovered cluster. It exceeds the number of epochs that the former
	// cluster can have used since a backup.
	EpochLeap = 1 << 32
	// CellLeap is EpochLeap for a cell, each of whose Opens may advance the counter by wire.CellsMax.
	CellLeap = EpochLeap * wire.CellsMax
	// EpochMax bounds the counter, so that epochs are exact in every JSON reader.
	EpochMax = 1<<53 - 1
)

// Recovering reports whether this cell was recovered or restored, and does not serve yet.
func (c Cells) Recovering() bool { return c.Row().GetRecovery() != nil }

// CheckServing returns UNAVAILABLE while this cell is recovering. Each port checks it before it looks at a request's
// credentials, because tokens, secrets and revocations are those of the backup until then (P7).
func (c Cells) CheckServing() error {
	if c.Recovering() {
		return wire.Errorf(
			wire.Code_UNAVAILABLE,
			"cell %s is recovering, and serves nothing until it has reconciled with all other cells: retry",
			c.Row().GetRecord().GetName(),
		)
	}
	return nil
}

// Unreconciled reports whether this cell is recovering, and its slots are not decided yet.
func (c Cells) Unreconciled() bool { return c.Recovering() && !c.Row().GetRecovery().GetReconciled() }

// RecoveredUS returns the number of the newest known recovery of a cell, or 0.
func (c Cells) RecoveredUS(cell uint32) uint64 {
	if cell == c.ID() {
		return c.Own().GetRecoveredUs()
	}
	return max(c.Link(cell).GetFencedUs(), c.Copy(cell).GetRecoveredUs())
}

// IsFenced reports whether another cell is recovering, as far as this cell knows. The roster's copy of its record is
// then that of its former log.
func (c Cells) IsFenced(cell uint32) bool {
	return c.Link(cell).GetFencedUs() > c.Copy(cell).GetRecoveredUs()
}

// Report returns this cell's state for the ReconcileCell of another cell.
func (c Cells) Report(to uint32) *wire.CellReport {
	own, link := c.Own(), c.Link(to)
	highest := max(c.r.Epochs(), own.GetVersion(), own.GetGeneration())
	for _, r := range c.Others() {
		highest = max(highest, r.GetVersion(), r.GetGeneration())
	}
	return &wire.CellReport{
		Record: &wire.CellRecord{
			Id:          own.GetId(),
			Slots:       own.GetSlots(),
			Generation:  own.GetGeneration(),
			Outgoing:    own.GetOutgoing(),
			Incoming:    own.GetIncoming(),
			RecoveredUs: own.GetRecoveredUs(),
		},
		Unreconciled: c.Unreconciled(), Highest: highest, ClockUs: c.OpenClockUS(), Imported: uint64(c.Imported()),
		Link:           &wire.CellLink{Sent: link.GetSent(), Received: link.GetReceived(), Receipts: link.GetReceipts()},
		RevocationsSum: c.r.revocationsSum(), BatchPending: len(link.GetBatch()) > 0,
	}
}

// ListAfterRecovery returns the list of cells that an unreconciled cell must reconcile with. former is the newest
// copy of its record that another cell has, or nil.
func (c Cells) ListAfterRecovery(former *wire.CellRecord) *wire.CellList {
	if c.HasLostSettings(former) {
		return former.GetCells()
	}
	return c.List()
}

// HasLostSettings reports whether this is the first cell, and former has later settings and a later list of cells.
func (c Cells) HasLostSettings(former *wire.CellRecord) bool {
	return c.ID() == wire.FirstCell && former.GetCells() != nil && former.GetVersion() > c.Row().GetRecovery().GetVersion()
}

// CheckReconcile returns the code with which cmd would be refused, and the cell that it waits for.
func (c Cells) CheckReconcile(cmd *wire.ReconcileCell) (code wire.Code, cell uint32) {
	reports := map[uint32]*wire.CellReport{}
	for _, p := range append(slices.Clone(cmd.GetReports()), c.Report(c.ID())) {
		if id := p.GetRecord().GetId(); reports[id] == nil && IsValidRecord(p.GetRecord()) && p.GetHighest() <= EpochMax-CellLeap {
			reports[id] = p
		} else {
			return wire.Code_BAD_REQUEST, id
		}
	}
	list := c.ListAfterRecovery(cmd.GetFormer())
	if !IsValidRecord(cmd.GetFormer()) || list.Member(c.ID()) == nil {
		return wire.Code_BAD_REQUEST, c.ID()
	}
	for _, m := range list.GetMembers() {
		p := reports[m.GetId()]
		if p == nil || p.GetRecord().GetRecoveredUs() < c.Link(m.GetId()).GetFencedUs() {
			return wire.Code_RETRY, m.GetId()
		}
		if h := p.GetRecord().GetIncoming(); h != nil && reports[h.GetSource()].GetUnreconciled() {
			code, cell = wire.Code_SESSIONS_LEFT, h.GetSource()
		}
		if code == wire.Code_OK && p.GetUnreconciled() && m.GetId() < c.ID() { // so that two cells never take the same slots
			code, cell = wire.Code_SESSIONS_LEFT, m.GetId()
		}
	}
	return code, cell
}
