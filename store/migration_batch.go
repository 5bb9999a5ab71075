package store

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// A batch is a migration of several sessions between two workers of one cell. Its record does not list the sessions,
// and no session refers to it, so only its pivot costs work for each session. See migrate/DESIGN.md.

func beginBatch(tx *state.Tx, c *wire.BeginMigration, res *wire.Result) {
	if res.Code = checkBeginBatch(tx, c); res.Code != wire.Code_OK {
		return
	}
	res.Migration = addMigration(tx, c)
	tx.Emit(state.Event{Kind: state.EventMigration, Worker: c.GetSource().GetWorker(), Migration: res.Migration.Id})
}

// checkBeginBatch returns OK if a BeginMigration for a batch of sessions may take effect. It checks source, target,
// deadline and job. The command does not name the sessions, so only the pivot checks those.
func checkBeginBatch(tx *state.Tx, c *wire.BeginMigration) wire.Code {
	source, target := state.OwnerOf(c.GetSource()), state.OwnerOf(c.GetTarget())
	switch {
	case !isWellFormedBegin(c), c.GetSession() != "", c.GetSourceEpoch() != 0, c.GetSessions() > wire.MoveBatchMax:
		return wire.Code_BAD_REQUEST
	case !tx.IsValid(source):
		return wire.Code_SOURCE_STALE
	case !tx.IsValid(target):
		return wire.Code_TARGET_STALE
	case tx.Worker(target.Worker).GetState() == wire.WorkerState_WORKER_STATE_DRAINING:
		return wire.Code_TARGET_DRAINING
	case source.Worker == target.Worker:
		return wire.Code_SAME_NODE
	case c.GetDeadlineUs() <= tx.TimeUS():
		return wire.Code_DEADLINE_PASSED
	}
	return checkJobMayBeginMove(tx, c.GetJob(), source)
}

// applyBatchPivot applies a CommitPivot to m, a migration of a batch of sessions. Only the first pivot that moves at
// least one session takes effect (H10). A repeat of that pivot is a duplicate, and any other pivot is refused.
func applyBatchPivot(tx *state.Tx, m *wire.Migration, c *wire.CommitPivot, res *wire.Result) {
	hasBadID := func(p *wire.BatchedPivot) bool { return tx.CheckSessionID(p.GetSession()) != wire.Code_OK }
	switch batch := c.GetBatch(); {
	case len(batch) == 0, len(batch) > wire.MoveBatchMax, slices.ContainsFunc(batch, hasBadID):
		res.Code = wire.Code_BAD_REQUEST
	case m.Phase == wire.Phase_PHASE_BEGUN:
		pivotBatch(tx, m, c, res)
	case !hasPivoted(m):
		res.Code = wire.Code_MIGRATION_ENDED
	case c.GetDigest() == m.Digest:
		res.Duplicate = true
		reportPivotedBatch(tx, m, c, res)
	default:
		res.Code = wire.Code_MIGRATION_PIVOTED
	}
}

// pivotBatch gives the target of the migration m each session of the batch that passes the checks of a single pivot
// (H2), and skips the others. res.Batch gets one result for each session. If no session passes, the command is refused
// with the code of the last session.
func pivotBatch(tx *state.Tx, m *wire.Migration, c *wire.CommitPivot, res *wire.Result) {
	var moved uint32
	var refusal wire.Code
	for _, p := range c.GetBatch() {
		s := tx.Edit(p.GetSession())
		code := checkBatchedPivot(tx, m, s, c, p)
		if code == wire.Code_OK {
			moved++
			before := s.Change
			change := &wire.OwnerChange{Reason: state.ReasonLabel(m.Reason), By: m.By, Migration: m.Id}
			giveToTarget(tx, s, state.OwnerOf(m.Target), change, p.GetWarm())
			s.Change = tx.Position()
			reportMovedSession(tx, s, before, res)
		} else {
			refusal = code
			reportUnmovedSession(tx, code, res)
		}
	}
	if moved == 0 {
		res.Code, res.Batch = refusal, nil
		return
	}
	res.Migration = update(tx, state.Migrations, m, func(m *wire.Migration) {
		m.Phase, m.Digest, m.Sessions = wire.Phase_PHASE_PIVOTED, c.GetDigest(), moved
	})
	updateJob(tx, m.Job, func(j *wire.Job) { j.Moved += uint64(moved) })
	tx.Emit(state.Event{Kind: state.EventMigration, Worker: m.Target.Worker, Migration: m.Id})
}

// checkBatchedPivot returns OK if the pivot c of the batch m may move the session that p names. It applies the checks
// of a single pivot, and refuses a session that has a migration of its own. s is the session, or nil if it does not
// exist.
func checkBatchedPivot(tx *state.Tx, m *wire.Migration, s *state.Session, c *wire.CommitPivot, p *wire.BatchedPivot) wire.Code {
	if s != nil && s.Migration != 0 {
		return wire.Code_MIGRATION_ACTIVE
	}
	own := wire.Migration{
		Id:          m.Id,
		Session:     p.GetSession(),
		SourceEpoch: p.GetEpoch(),
		Source:      m.Source,
		Target:      m.Target,
		DeadlineUs:  m.DeadlineUs,
	}
	return checkPivot(tx, &own, s, &wire.CommitPivot{Attested: c.GetAttested(), Change: p.GetChange()})
}

// reportPivotedBatch fills in the result of a repeated pivot of the batch m. It reports a session as moved only if the
// session is still in the epoch that the batch began, because the target activates the reported sessions with the live
// state from the batch's snapshot (H4).
func reportPivotedBatch(tx *state.Tx, m *wire.Migration, c *wire.CommitPivot, res *wire.Result) {
	for _, p := range c.GetBatch() {
		s := tx.Edit(p.GetSession())
		if s != nil && s.Owner == state.OwnerOf(m.Target) && tx.OwnerMigration(s.ID) == m.Id {
			reportMovedSession(tx, s, s.Change, res)
		} else {
			reportUnmovedSession(tx, wire.Code_MIGRATION_PIVOTED, res)
		}
	}
}

// reportMovedSession appends the result for a session that a batch's pivot has moved to res.Batch. The parameter before
// is the session's version (s.Change) before the command.
func reportMovedSession(tx *state.Tx, s *state.Session, before uint64, res *wire.Result) {
	if tx.NeedsResults {
		own := &wire.Result{Position: res.Position, Before: before, After: s.Change, Duplicate: res.Duplicate}
		reportSession(tx, s, own)
		res.Batch = append(res.Batch, own)
	}
}

func reportUnmovedSession(tx *state.Tx, code wire.Code, res *wire.Result) {
	if tx.NeedsResults {
		res.Batch = append(res.Batch, &wire.Result{Position: res.Position, Code: code})
	}
}
