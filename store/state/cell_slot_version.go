package state

import (
	"cmp"

	"github.com/baton-cluster/baton/internal/wire"
)

// A message must not reach a later session that has reused its receiver's id (C11). But the sender's cell does not know
// which session has that id in another cell, and cells share no clock. So the message carries the version of the
// receiver's slot, as the sender's cell knows it, and each session remembers the version that its slot had at its Open.
// The version rises between the end of a session and the next Open of its id. A message for the ended session therefore
// has a lower version than the new session, and returns to its sender.

// SlotVersion is a logical clock for one slot (a hash bucket of session ids), which keeps rising when the slot moves
// between cells. Comparing the version in a message with that at a session's Open shows whether the message was meant
// for an earlier session with the same id. It is zero in a cluster of one cell.
type SlotVersion struct {
	Generation uint64 // rises with each handoff of the slot to another cell
	Record     uint64 // the version of the record that the slot's cell has published
}

// IsBefore reports whether v is the earlier version.
func (v SlotVersion) IsBefore(other SlotVersion) bool {
	return cmp.Or(cmp.Compare(v.Generation, other.Generation), cmp.Compare(v.Record, other.Record)) < 0
}

// SlotVersionOf returns the newest version that this cell knows of the slot to which a session id hashes. Call it only
// if Enabled is true.
func (c Cells) SlotVersionOf(session string) SlotVersion {
	slot := wire.SlotOf(session)
	newest, given := c.ClaimOn(slot), c.r.roster.given[slot]
	if !newest.Known || newest.Generation < given { // the roster lacks the record of the slot's new cell
		return SlotVersion{Generation: given}
	}
	return SlotVersion{newest.Generation, c.stored(newest.Cell).GetVersion()}
}

// SlotVersionForOpen returns the value of Session.Opened for a new session. If an earlier session with the id has ended
// recently, it first raises the version, so that messages for that session cannot reach the new one.
func (tx *Tx) SlotVersionForOpen(session string) SlotVersion {
	if tx.cell == nil {
		return SlotVersion{}
	}
	if tx.MissingSessionCode(session) != wire.Code_UNKNOWN_SESSION {
		tx.PublishRecord(nil)
	}
	return tx.Cells().SlotVersionOf(session)
}

// raiseVersionBeforeForgetting is called when the record c of an ended session expires. After that, SlotVersionForOpen
// can no longer tell that the id was in use. So this function raises the version of this cell's slots, unless it has
// risen since the session ended. One rise covers all sessions that have ended before, so there is at most one a minute.
func (tx *Tx) raiseVersionBeforeForgetting(c *wire.Closed) {
	if tx.cell != nil && c.GetUntilUs() >= tx.cell.GetClosedCoveredUs() {
		tx.UpdateCellRow(func(row *wire.CellRow) { row.ClosedCoveredUs = tx.EntryTimeUS() + ClosedMemoryUS })
		tx.PublishRecord(nil)
	}
}
