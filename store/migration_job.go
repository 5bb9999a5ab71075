package store

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetStartJob, applyStartJob,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersLag})
	declare((*wire.Command).GetUpdateJob, applyUpdateJob,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersLag})
	declare((*wire.Command).GetEndJob, applyEndJob,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersLag})
}

// updateJob passes a copy of the job (a drain or a rebalance) with the given id to the callback change, stores the copy
// and returns it. It returns nil if there is no such job, as for the id 0. A job that has ended is changed too, so that
// its last moves are counted.
func updateJob(tx *state.Tx, id uint64, change func(*wire.Job)) *wire.Job {
	j := tx.Job(id)
	if j != nil {
		j = update(tx, state.Jobs, j, change)
		tx.Emit(state.Event{Kind: state.EventJob, Worker: j.Worker})
	}
	return j
}

func applyStartJob(tx *state.Tx, c *wire.StartJob, res *wire.Result) {
	if res.Job = tx.JobByNonce(c.GetNonce()); res.Job != nil {
		res.Duplicate = true
		return
	}
	j := &wire.Job{
		Id: tx.Position(), Nonce: c.GetNonce(), Kind: c.GetKind(), State: wire.JobState_JOB_STATE_RUNNING, Worker: c.GetWorker(),
		Priority: cmp.Or(c.GetPriority(), wire.PriorityDefault), Pace: cmp.Or(c.GetPace(), &wire.Pace{}), DeadlineUs: c.GetDeadlineUs(),
		Placement: c.GetPlacement(), By: truncateNote(c.GetBy()), BegunUs: tx.TimeUS(), WallUs: tx.WallUS(),
	}
	_, placed := wire.Placement_name[int32(j.Placement)]
	switch {
	case !validLabel(j.Nonce), j.Priority > wire.PriorityMax, !placed:
		res.Code = wire.Code_BAD_REQUEST
	case j.DeadlineUs != 0 && j.DeadlineUs <= tx.TimeUS():
		res.Code = wire.Code_DEADLINE_PASSED
	case tx.OpenJobCount() >= wire.JobsOpenMax:
		res.Code = wire.Code_TOO_MANY
	case j.Kind == wire.JobKind_JOB_KIND_DRAIN:
		startDrain(tx, j, c, res)
	case j.Kind == wire.JobKind_JOB_KIND_REBALANCE:
		startRebalance(tx, j, c, res)
	default:
		res.Code = wire.Code_BAD_REQUEST
	}
	if res.Code == wire.Code_OK {
		state.Jobs.Put(tx, j)
		tx.Emit(state.Event{Kind: state.EventJob, Worker: j.Worker})
		res.Job = j
	}
}

// startDrain checks the StartJob of a drain. If the drain may begin, startDrain marks the worker as draining and links
// it to the job j; otherwise it sets res.Code. One command starts the job and marks the worker, because with two
// commands a new leader could find only the first applied, and would have to repair that.
func startDrain(tx *state.Tx, j *wire.Job, c *wire.StartJob, res *wire.Result) {
	isOtherActive := func(w *wire.WorkerRow) bool {
		return w.Id != j.Worker && w.State == wire.WorkerState_WORKER_STATE_ACTIVE
	}
	switch w := tx.Worker(j.Worker); {
	case len(c.GetPlan()) > 0 || len(c.GetTargets()) > 0:
		res.Code = wire.Code_BAD_REQUEST
	case w == nil:
		res.Code = wire.Code_UNKNOWN_WORKER
	case c.GetIncarnation() != 0 && c.GetIncarnation() != w.Incarnation:
		res.Code, res.Current = wire.Code_STALE_INCARNATION, w.Incarnation
	case w.State == wire.WorkerState_WORKER_STATE_FENCED:
		res.Code = wire.Code_WORKER_FENCED
	case state.IsOpen(tx.Job(w.Job)):
		res.Code, res.Job = wire.Code_JOB_ACTIVE, tx.Job(w.Job)
	case !slices.ContainsFunc(tx.Workers(), isOtherActive):
		// For example, two nodes are drained towards each other: refuse the second drain before any session moves.
		res.Code = wire.Code_NO_TARGET
	default:
		updateWorker(tx, w, func(w *wire.WorkerRow) {
			// If an operator has already drained the worker, a shutdown's drain must not make it active at the next start.
			w.UntilRegister = c.GetUntilRegister() && (w.UntilRegister || w.State == wire.WorkerState_WORKER_STATE_ACTIVE)
			w.State, w.Reason, w.Job = wire.WorkerState_WORKER_STATE_DRAINING, j.By, j.Id
		})
		j.Planned = uint64(tx.CountSessionsOf(w.Id))
	}
}

func startRebalance(tx *state.Tx, j *wire.Job, c *wire.StartJob, res *wire.Result) {
	open := tx.OpenJobs()
	switch other := slices.IndexFunc(open, func(o *wire.Job) bool { return o.Kind == j.Kind }); {
	case !isValidPlan(tx, c.GetPlan(), c.GetTargets()) || len(c.GetPlan()) == 0 || j.Worker != "" || c.GetIncarnation() != 0 || c.GetUntilRegister():
		res.Code = wire.Code_BAD_REQUEST
	case other >= 0: // two plans at once would undo each other
		res.Code, res.Job = wire.Code_JOB_ACTIVE, open[other]
	default:
		state.Plans.Put(tx, &wire.Job{Id: j.Id, Plan: c.GetPlan(), Targets: c.GetTargets()})
		j.Planned = uint64(len(c.GetPlan()))
	}
}

// plannedMoveBytes is an upper bound on the encoded size of a wire.PlannedMove without its session id. It serves to
// limit the size of a command that lists many moves.
const plannedMoveBytes = 24

// isValidPlan reports whether a command's list of moves is well formed and within the limits. Each move must name its
// target by an index into targets. The moves must be sorted by session id, which also rules out duplicates.
func isValidPlan(tx *state.Tx, moves []*wire.PlannedMove, targets []*wire.Owner) bool {
	size := 0
	for i, m := range moves {
		size += len(m.GetSession()) + plannedMoveBytes
		isOutOfOrder := i > 0 && m.GetSession() <= moves[i-1].GetSession()
		if tx.CheckSessionID(m.GetSession()) != wire.Code_OK || int(m.GetTo()) >= len(targets) || isOutOfOrder {
			return false
		}
	}
	return len(moves) <= wire.JobMovesMax && len(targets) <= wire.JobTargetsMax && size <= wire.JobPlanBytesMax &&
		!slices.ContainsFunc(targets, func(o *wire.Owner) bool { return !validLabel(o.GetWorker()) })
}

// findOpenJob returns the drain or rebalance with the given id, if it is running or paused. Otherwise it returns nil,
// and sets res.Code to UNKNOWN_JOB or JOB_ENDED.
func findOpenJob(tx *state.Tx, id uint64, res *wire.Result) *wire.Job {
	switch res.Job = tx.Job(id); {
	case res.Job == nil:
		res.Code = wire.Code_UNKNOWN_JOB
	case !state.IsOpen(res.Job):
		res.Code = wire.Code_JOB_ENDED
	default:
		return res.Job
	}
	return nil
}

func applyUpdateJob(tx *state.Tx, c *wire.UpdateJob, res *wire.Result) {
	old := findOpenJob(tx, c.GetJob(), res)
	if old == nil {
		return
	}
	next := &wire.Job{
		State:      cmp.Or(c.GetState(), old.State),
		Pace:       cmp.Or(c.GetPace(), old.Pace),
		DeadlineUs: cmp.Or(c.GetDeadlineUs(), old.DeadlineUs),
	}
	switch {
	case !state.IsOpen(next):
		res.Code = wire.Code_BAD_REQUEST
	case c.GetDeadlineUs() != 0 && c.GetDeadlineUs() <= tx.TimeUS():
		res.Code = wire.Code_DEADLINE_PASSED
	case next.State == old.State && proto.Equal(next.Pace, old.Pace) && next.DeadlineUs == old.DeadlineUs:
		res.Duplicate = true
	default:
		res.Job = updateJob(tx, old.Id, func(j *wire.Job) {
			j.State, j.Pace, j.DeadlineUs, j.Reason = next.State, next.Pace, next.DeadlineUs, truncateNote(c.GetBy())
		})
	}
}

func applyEndJob(tx *state.Tx, c *wire.EndJob, res *wire.Result) {
	if old := tx.Job(c.GetJob()); old != nil && !state.IsOpen(old) && old.State == c.GetState() {
		res.Duplicate, res.Job = true, old
		return
	}
	old := findOpenJob(tx, c.GetJob(), res)
	if old == nil {
		return
	}
	drain := old.Kind == wire.JobKind_JOB_KIND_DRAIN
	switch c.GetState() {
	case wire.JobState_JOB_STATE_CANCELLED:
	case wire.JobState_JOB_STATE_FAILED:
		// An operator may have extended the deadline since the director read it.
		if c.GetCode() == wire.Code_DEADLINE_PASSED && old.DeadlineUs > tx.TimeUS() {
			res.Code = wire.Code_RETRY
		}
	case wire.JobState_JOB_STATE_DONE:
		// A director with stale state must not end a drain that has sessions left.
		if drain && tx.OwnsAnySession(old.Worker) {
			res.Code = wire.Code_JOB_NOT_DONE
		}
	default:
		res.Code = wire.Code_BAD_REQUEST
	}
	if res.Code != wire.Code_OK {
		return
	}
	if c.GetUndrain() && drain {
		reactivateDrainedWorker(tx, old, truncateNote(c.GetReason()))
	}
	res.Job = endJob(tx, c)
}

// reactivateDrainedWorker undoes a drain's effect on its worker, so that the worker gets sessions again. A draining
// worker becomes active at once, and a fenced worker when it next registers.
func reactivateDrainedWorker(tx *state.Tx, drain *wire.Job, reason string) {
	switch w := tx.Worker(drain.Worker); {
	case w.State == wire.WorkerState_WORKER_STATE_DRAINING:
		updateWorker(tx, w, func(w *wire.WorkerRow) {
			w.State, w.UntilRegister, w.Job, w.Reason = wire.WorkerState_WORKER_STATE_ACTIVE, false, 0, reason
		})
	case w.State == wire.WorkerState_WORKER_STATE_FENCED && w.Job == drain.Id:
		updateWorker(tx, w, func(w *wire.WorkerRow) { w.UntilRegister, w.Job = true, 0 })
	}
}

// endJob ends the running or paused job (a drain or a rebalance) that c names, deletes its plan of moves, and returns
// the ended job.
func endJob(tx *state.Tx, c *wire.EndJob) *wire.Job {
	j := updateJob(tx, c.GetJob(), func(j *wire.Job) {
		j.State, j.Code, j.Reason, j.Failed, j.EndedUs = c.GetState(), c.GetCode(), truncateNote(c.GetReason()), c.GetFailed(), tx.TimeUS()
	})
	state.Plans.Delete(tx, j)
	tx.PruneJobs()
	return j
}

// endDrainOf cancels the drain of the worker w with the given reason, if such a drain is running or paused. It is
// called when the worker becomes active again or is removed. w may be nil.
func endDrainOf(tx *state.Tx, w *wire.WorkerRow, why string) {
	if state.IsOpen(tx.Job(w.GetJob())) {
		endJob(tx, &wire.EndJob{Job: w.GetJob(), State: wire.JobState_JOB_STATE_CANCELLED, Reason: why})
	}
}

// checkJobMayBeginMove returns OK if the drain or rebalance with the given id may begin a move from source, or if id is
// 0, which means that the move belongs to no job. It refuses the move if the job is paused, has ended, is past its
// deadline or drains another worker. A director with stale state may still propose such a move (H7).
func checkJobMayBeginMove(tx *state.Tx, id uint64, source state.Owner) wire.Code {
	switch j := tx.Job(id); {
	case id == 0:
	case j == nil:
		return wire.Code_UNKNOWN_JOB
	case !state.IsOpen(j):
		return wire.Code_JOB_ENDED
	case j.State == wire.JobState_JOB_STATE_PAUSED:
		return wire.Code_JOB_PAUSED
	case j.DeadlineUs != 0 && j.DeadlineUs <= tx.TimeUS():
		return wire.Code_DEADLINE_PASSED
	case j.Kind == wire.JobKind_JOB_KIND_DRAIN && j.Worker != source.Worker:
		return wire.Code_SOURCE_STALE
	}
	return wire.Code_OK
}

// countPauses adds a move to the histogram of pauses of the drain or rebalance with the given id. us is how long the
// move has paused its sessions, in microseconds, and sessions is their number. If us is 0, the pause was not measured,
// and is not counted.
func countPauses(tx *state.Tx, id, us uint64, sessions int) {
	if us == 0 {
		return
	}
	updateJob(tx, id, func(j *wire.Job) {
		j.PauseMaxUs = max(j.PauseMaxUs, us)
		compareIndex := func(b *wire.PauseBucket, index uint32) int { return cmp.Compare(b.Index, index) }
		at, found := slices.BinarySearchFunc(j.Pauses, wire.PauseIndex(us), compareIndex)
		if !found {
			j.Pauses = slices.Insert(j.Pauses, at, &wire.PauseBucket{Index: wire.PauseIndex(us)})
		}
		j.Pauses[at].Count += uint64(sessions)
	})
}
