package store

import (
	"cmp"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// The leader records each file that it has stored in the archive. So every node knows which entries its log must keep,
// and the next leader where to go on. See internal/archive/DESIGN.md.

func init() {
	declare((*wire.Command).GetNoteArchive, applyNoteArchive, properties{2, afterInit, anyCell, runsInRecovery, followersLag})
}

// IsIdle reports whether a command is one of those that a cluster also commits while nothing happens.
func IsIdle(c *wire.Command) bool { return c.GetTick() != nil || c.GetNoteArchive() != nil }

// resetArchive records that the archive has nothing of this log, and begins after the present entry.
func resetArchive(tx *state.Tx, unixUS int64) {
	index := tx.Index()
	if tx.BackupPolicy().Uploads() {
		state.Archives.Put(tx, &wire.ArchiveProgress{Epoch: index, Start: index, Index: index, UnixUs: unixUS, UnprotectedUnixUs: unixUS})
	} else if old := tx.Archive(); old != nil {
		state.Archives.Delete(tx, old)
	}
}

func applyNoteArchive(tx *state.Tx, c *wire.NoteArchive, res *wire.Result) {
	old := tx.Archive()
	switch segment, base := c.GetSegment(), c.GetBase(); {
	case c.GetKind() == nil || max(segment.GetLast(), base.GetLast(), c.GetGapUntil()) >= tx.Index():
		res.Code = wire.Code_BAD_REQUEST
	case old == nil || c.GetEpoch() != old.Epoch:
		res.Code = wire.Code_CHANGE_MISMATCH
	case segment != nil:
		noteSegment(tx, segment, res)
	case base != nil:
		noteBase(tx, base, res)
	case c.GetWanted():
		update(tx, state.Archives, old, func(a *wire.ArchiveProgress) { a.Wanted = tx.Index() })
	default:
		noteGap(tx, c.GetGapUntil(), res)
	}
}

// noteSegment accepts a segment that overlaps the former ones, as that of a new leader may.
func noteSegment(tx *state.Tx, f *wire.ArchivedFile, res *wire.Result) {
	switch old := tx.Archive(); {
	case f.GetLast() <= old.Index:
		res.Duplicate = true
	case f.GetFirst() > old.Index+1:
		res.Code = wire.Code_CHANGE_MISMATCH
	default:
		update(tx, state.Archives, old, func(a *wire.ArchiveProgress) {
			a.Index, a.UnixUs = f.GetLast(), f.GetUnixUs()
			a.LogBytes += f.GetBytes()
		})
	}
}

// noteBase ignores a base from before the last gap, from which the segments after that gap cannot be reached.
func noteBase(tx *state.Tx, f *wire.ArchivedFile, res *wire.Result) {
	old := tx.Archive()
	if f.GetLast() <= old.BaseIndex || f.GetLast() < old.Start {
		res.Duplicate = true
		return
	}
	update(tx, state.Archives, old, func(a *wire.ArchiveProgress) {
		a.BaseIndex, a.BaseUnixUs, a.BaseBytes = f.GetLast(), f.GetUnixUs(), f.GetBytes()
		a.LogBytes, a.UnprotectedUnixUs = 0, 0
		a.Wanted = max(a.Wanted, f.GetLast()) // until the segments reach the base, the chain seems to have a gap
	})
}

// noteGap counts one gap until the next base, however often a dead target makes the log move on.
func noteGap(tx *state.Tx, until uint64, res *wire.Result) {
	old := tx.Archive()
	if until <= old.Start {
		res.Duplicate = true
		return
	}
	update(tx, state.Archives, old, func(a *wire.ArchiveProgress) {
		if a.UnprotectedUnixUs == 0 {
			a.Gaps++
			a.GapUnixUs = a.UnixUs
		}
		a.UnprotectedUnixUs = cmp.Or(a.UnprotectedUnixUs, a.UnixUs)
		a.Start, a.Index = until, max(a.Index, until)
	})
}
