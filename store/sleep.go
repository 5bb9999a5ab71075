package store

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetSleep, applySleep, properties{1, afterInit, anyCell, runsInRecovery, followersLag})
	declare((*wire.Command).GetExportUnowned, applyExportUnowned, properties{1, afterInit, anyCell, waitsForRecovery, followersLag})
}

// applySleep takes a batch of idle sessions from their owner, at its own request (S3, H9). Assign wakes them.
func applySleep(tx *state.Tx, c *wire.Sleep, res *wire.Result) {
	owner := state.OwnerOf(c.GetOwner())
	if len(c.GetSessions()) > wire.IdleBatchMax {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	if !beginIdleBatch(tx, owner, c.GetNumber(), res) {
		return
	}
	hasMessages := tx.WaitingMessages() > 0
	for _, id := range c.GetSessions() {
		switch s := tx.Edit(id); {
		case s == nil || s.Owner != owner || !s.MaySleep(c.GetIdleSince(), tx.TimeUS()+state.WakeAheadUS):
		case hasMessages && len(tx.Inbox(id, 0, 1)) > 0:
		default:
			tx.PutToSleep(s)
		}
	}
}

// applyExportUnowned needs no owner's consent, because no lease covers a session that sleeps, or whose owner's incarnation
// has ended (C2, D6).
func applyExportUnowned(tx *state.Tx, c *wire.ExportUnowned, res *wire.Result) {
	switch h := c.GetHandoff(); {
	case len(c.GetSessions()) > wire.IdleBatchMax:
		res.Code = wire.Code_BAD_REQUEST
	case !isSameHandoff(tx.Cells().Own().GetOutgoing(), h):
		res.Code = wire.Code_HANDOFF_ENDED
	default:
		for _, id := range c.GetSessions() {
			if s := tx.Edit(id); s != nil && !hasLease(tx, s) && h.Contains(wire.SlotOf(id)) {
				abortMigrationOf(tx, s, "session handed off")
				exportSession(tx, s, state.Owner{}, true)
			}
		}
	}
}

// hasLease reports whether some worker may still answer a session's queries from its memory.
func hasLease(tx *state.Tx, s *state.Session) bool {
	return tx.IsValid(s.Owner) || !s.IsAsleep() && tx.AwaitsFormerClusterLeases()
}
