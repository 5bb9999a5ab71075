package store

import "github.com/baton-cluster/baton/internal/wire"

// applyMoveIdle gives a batch of sessions to their targets, at the request of their owner (S3, H9).
func (s *Store) applyMoveIdle(c *wire.MoveIdle, res *wire.Result) {
	source := ownerOf(c.GetSource())
	moves, targets, ok := parsePlan(c.GetMoves(), c.GetTargets())
	switch {
	case !ok || len(moves) > wire.IdleBatchMax:
		res.Code = wire.Code_BAD_REQUEST
		return
	case !s.isValidOwner(source):
		res.Code = wire.Code_STALE_INCARNATION
		return
	case c.GetNumber() <= s.worker(source.worker).idleBatch:
		res.Duplicate = true
		return
	}
	w := *s.worker(source.worker)
	w.idleBatch = c.GetNumber()
	s.setWorker(&w)
	if s.checkJobMayBeginMove(c.GetJob(), source) != wire.Code_OK {
		return
	}
	change := ownerChange{reason: reasonLabel(wire.Reason_REASON_PLANNED_MAINTENANCE), by: truncateNote(c.GetBy()), migration: s.position}
	var moved uint64
	for _, m := range moves {
		r, to := s.row(m.session), targets[m.to]
		switch {
		case r == nil || r.epoch != m.epoch || r.owner != source || r.hasAttachedClient() || r.migration != 0:
		case s.isForeignTarget(to):
			if s.checkForeignTarget(r, to) == wire.Code_OK {
				s.exportSession(r, to, true, false)
			}
		case s.mayMoveIdle(r, source, to):
			r, keys := s.beginRowEdit(r)
			s.assignOwner(r, to, change)
			s.detachAllClients(r, 0)
			r.change = s.position
			s.endRowEdit(r, keys)
			moved++
		}
	}
	s.updateJob(c.GetJob(), func(j *job) { j.moved += moved })
}

// mayMoveIdle reports whether a MoveIdle of source may give an idle session to a worker of this cell.
func (s *Store) mayMoveIdle(r *row, source, to owner) bool {
	return to != source && s.isValidOwner(to) && s.worker(to.worker).state == wire.WorkerState_WORKER_STATE_ACTIVE && s.canRead(to, r)
}
