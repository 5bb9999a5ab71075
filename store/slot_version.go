package store

import (
	"cmp"

	"github.com/baton-cluster/baton/internal/wire"
)

// A sender's cell does not know the life of a receiver in another cell, and cells share no clock. So a message
// names its receiver by what the sender's cell knew: the version of the record that claims the receiver's slot. A
// session has the version at its Open. The version rises between the end of a session and the next Open of its id,
// so a message for the former has a lower version than the latter, and returns to its sender (C11).

// slotVersion orders the states of one slot across all cells that have had it. It is zero in a cluster of one cell.
type slotVersion struct {
	generation uint64 // of the claim
	record     uint64 // version of the claimant's record
}

func (v slotVersion) isBefore(other slotVersion) bool {
	return cmp.Or(cmp.Compare(v.generation, other.generation), cmp.Compare(v.record, other.record)) < 0
}

// slotVersionOf returns the newest version of a session's slot that this cell knows.
func (c *cellState) slotVersionOf(session string) slotVersion {
	slot := wire.SlotOf(session)
	switch newest := c.roster.claimOn(slot); {
	case !newest.known || newest.generation < c.roster.given[slot]: // the roster lacks the record of the slot's new cell
		return slotVersion{generation: c.roster.given[slot]}
	case newest.cell == c.id():
		return slotVersion{newest.generation, c.record().GetVersion()}
	default:
		return slotVersion{newest.generation, c.roster.records[newest.cell].GetVersion()}
	}
}

// slotVersionForOpen returns the version for a new session. It first raises the version if the id was in use recently.
func (s *Store) slotVersionForOpen(session string) slotVersion {
	if s.cells.row == nil {
		return slotVersion{}
	}
	if s.missingSessionCode(session) != wire.Code_UNKNOWN_SESSION {
		s.publishRecord(nil)
	}
	return s.cells.slotVersionOf(session)
}

// raiseVersionBeforeForgetting makes sure that the version has risen since the end of the session that c records.
// One rise covers all sessions that have ended, so there is at most one a minute.
func (s *Store) raiseVersionBeforeForgetting(c *closed) {
	if s.cells.row != nil && c.untilUS >= s.cells.row.GetClosedCoveredUs() {
		s.updateCellRow(func(row *wire.CellRow) { row.ClosedCoveredUs = s.EntryTimeUS() + closedMemoryUS })
		s.publishRecord(nil)
	}
}
