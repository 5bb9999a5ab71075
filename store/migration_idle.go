package store

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetMoveIdle, applyMoveIdle,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersAwait})
}

// applyMoveIdle gives many idle sessions to other workers in one command, without a migration. Their owner proposes the
// command, because only the owner knows that it has nothing of them in memory (S3, H9). A session that cannot move, for
// example because a client has attached, is skipped.
func applyMoveIdle(tx *state.Tx, c *wire.MoveIdle, res *wire.Result) {
	source := state.OwnerOf(c.GetSource())
	if !isValidPlan(tx, c.GetMoves(), c.GetTargets()) || len(c.GetMoves()) > wire.IdleBatchMax {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	if !beginIdleBatch(tx, source, c.GetNumber(), res) || checkJobMayBeginMove(tx, c.GetJob(), source) != wire.Code_OK {
		return
	}
	var moved uint64
	for _, m := range c.GetMoves() {
		switch s, to := tx.Edit(m.GetSession()), state.OwnerOf(c.GetTargets()[m.GetTo()]); {
		case s == nil || s.Epoch != m.GetEpoch() || s.Owner != source || s.HasAttachedClient() || s.Migration != 0:
		case isForeignTarget(tx, to):
			if checkForeignTarget(tx, s, to) == wire.Code_OK {
				exportSession(tx, s, to, true)
			}
		case mayMoveIdle(tx, s, to):
			giveToTarget(tx, s, to, &wire.OwnerChange{
				Reason: state.ReasonLabel(wire.Reason_REASON_PLANNED_MAINTENANCE), By: truncateNote(c.GetBy()), Migration: tx.Position(),
			}, nil)
			s.Change = tx.Position()
			moved++
		}
	}
	updateJob(tx, c.GetJob(), func(j *wire.Job) { j.Moved += moved })
}

// beginIdleBatch reports whether a MoveIdle or a Sleep command of the given worker may take effect, and then records
// the command's number. The worker's incarnation must be valid, and the number must be above that of its last such
// command, so that a delayed copy cannot take away a session that the worker has activated since. Otherwise
// beginIdleBatch fills in res.
func beginIdleBatch(tx *state.Tx, source state.Owner, number uint64, res *wire.Result) bool {
	switch {
	case !tx.IsValid(source):
		res.Code = wire.Code_STALE_INCARNATION
		return false
	case number <= tx.Worker(source.Worker).GetIdleBatch():
		res.Duplicate = true
		return false
	}
	update(tx, state.Workers, tx.Worker(source.Worker), func(w *wire.WorkerRow) { w.IdleBatch = number })
	return true
}

// mayMoveIdle reports whether a MoveIdle may give an idle session to a worker of this cell.
func mayMoveIdle(tx *state.Tx, s *state.Session, to state.Owner) bool {
	return to != s.Owner && tx.IsValid(to) && tx.Worker(to.Worker).GetState() == wire.WorkerState_WORKER_STATE_ACTIVE && tx.CanRead(to, s)
}
