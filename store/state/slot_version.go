package state

import (
	"cmp"

	"github.com/baton-cluster/baton/internal/wire"
)

// A sender's cell does not know the life of a receiver in another cell, and cells share no clock. So a message
// names its receiver by what the sender's cell knew: the version of the record that claims the receiver's slot. A
// session has the version at its Open. The version rises between the end of a session and the next Open of its id,
// so a message for the former has a lower version than the latter, and returns to its sender (C11).

// SlotVersion orders the states of one slot across all cells that have had it. It is zero in a cluster of one cell.
type SlotVersion struct {
	Generation uint64 // of the claim
	Record     uint64 // version of the claimant's record
}

// IsBefore reports whether v is the earlier version.
func (v SlotVersion) IsBefore(other SlotVersion) bool {
	return cmp.Or(cmp.Compare(v.Generation, other.Generation), cmp.Compare(v.Record, other.Record)) < 0
}

// SlotVersionOf returns the newest version of a session's slot that this cell knows. The cluster has several cells.
func (c Cells) SlotVersionOf(session string) SlotVersion {
	slot := wire.SlotOf(session)
	newest, given := c.ClaimOn(slot), c.r.roster.given[slot]
	if !newest.Known || newest.Generation < given { // the roster lacks the record of the slot's new cell
		return SlotVersion{Generation: given}
	}
	return SlotVersion{newest.Generation, c.stored(newest.Cell).GetVersion()}
}

// SlotVersionForOpen returns the version for a new session. It first raises the version if the id was in use recently.
func (tx *Tx) SlotVersionForOpen(session string) SlotVersion {
	if tx.cell == nil {
		return SlotVersion{}
	}
	if tx.MissingSessionCode(session) != wire.Code_UNKNOWN_SESSION {
		tx.PublishRecord(nil)
	}
	return tx.Cells().SlotVersionOf(session)
}

// raiseVersionBeforeForgetting makes sure that the version has risen since the end of the session that c records. One
// rise covers all sessions that have ended, so there is at most one a minute.
func (tx *Tx) raiseVersionBeforeForgetting(c *wire.Closed) {
	if tx.cell != nil && c.GetUntilUs() >= tx.cell.GetClosedCoveredUs() {
		tx.UpdateCellRow(func(row *wire.CellRow) { row.ClosedCoveredUs = tx.EntryTimeUS() + ClosedMemoryUS })
		tx.PublishRecord(nil)
	}
}
