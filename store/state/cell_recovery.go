package state

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// A cell that was recovered or restored from a backup has lost commits that other cells have seen. It serves nothing
// until it has done three things (C10): made all other cells refuse requests from its former log, agreed with them on
// which slots it still has (it is then "reconciled"), and deleted the sessions of the other slots. See "Recovery" in
// cells/DESIGN.md.

const (
	// EpochLeap is added to the epoch counter of a recovered cluster. It exceeds the number of epochs that the former
	// cluster can have used since a backup.
	EpochLeap = 1 << 32
	// CellLeap is added to the epoch counter of a recovered cell, in place of EpochLeap, if the cluster has several
	// cells. It is larger because each Open in such a cell may advance the counter by wire.CellsMax.
	CellLeap = EpochLeap * wire.CellsMax
	// EpochMax is the highest value of the epoch counter. Epochs up to it are exact in JSON readers that use floating
	// point.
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

// Unreconciled reports whether this cell is recovering, and has not yet agreed with the other cells on which ranges of
// session ids (slots) it is responsible for.
func (c Cells) Unreconciled() bool { return c.Recovering() && !c.Row().GetRecovery().GetReconciled() }

// RecoveredUS returns the number that identifies the latest known recovery of a cell, or 0 if it was never recovered.
// The number rises with each recovery, and is usually the Unix time of the recovery in microseconds.
func (c Cells) RecoveredUS(cell uint32) uint64 {
	if cell == c.ID() {
		return c.Own().GetRecoveredUs()
	}
	return max(c.Link(cell).GetFencedUs(), c.Copy(cell).GetRecoveredUs())
}

// IsFenced reports whether another cell has announced its recovery to this cell, and has not yet published its state
// after the recovery. What this cell knows about its workers and slots then dates from before the recovery.
func (c Cells) IsFenced(cell uint32) bool {
	return c.Link(cell).GetFencedUs() > c.Copy(cell).GetRecoveredUs()
}

// Report returns what a recovering cell needs to know about this cell to decide which slots it keeps: this cell's
// slots, handoffs, highest counters, and the state of the messages between the two. The argument is the id of the
// recovering cell, which passes the report to its ReconcileCell command.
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

// ListAfterRecovery returns the list of cells with which this recovering cell must agree before it serves. former is
// the newest copy that another cell has of the record that this cell published before its recovery, or nil. If this is
// the first cell and that copy is newer than the recovered state, the list comes from the copy.
func (c Cells) ListAfterRecovery(former *wire.CellRecord) *wire.CellList {
	if c.HasLostSettings(former) {
		return former.GetCells()
	}
	return c.List()
}

// HasLostSettings reports whether this is the first cell, and its recovery has lost changes of the cluster's settings
// or of the list of cells. former is another cell's copy of the record that this cell published before the recovery.
// Changes may have been lost if that copy is newer than the recovered state.
func (c Cells) HasLostSettings(former *wire.CellRecord) bool {
	return c.ID() == wire.FirstCell && former.GetCells() != nil && former.GetVersion() > c.Row().GetRecovery().GetVersion()
}

// CheckReconcile checks a ReconcileCell command, with which this recovering cell decides which slots it keeps, without
// applying it. It returns OK, or the code of the refusal and the cell that causes it: BAD_REQUEST for malformed input,
// RETRY if that cell's report is missing or outdated, and SESSIONS_LEFT if that cell is recovering too, and must go
// first.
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
