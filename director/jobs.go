package director

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// A session whose move failed is retried after backoffMin, doubled with each
	// failure up to backoffMax, because its client may be able to reach the target
	// later.
	backoffMin = time.Second
	backoffMax = 30 * time.Second
	// avoidFor is how long jobs avoid a worker that did not respond. Without it, a
	// drain from or to a dead worker would begin and abort moves as fast as the log
	// allows, until the worker is fenced.
	avoidFor = time.Second
	// planTries bounds the attempts at one move of a rebalance. Unlike a drain, a
	// rebalance may leave a session where it is.
	planTries = 4
)

// jobs is the director's in-memory state of jobs. Losing it is harmless: each job and
// its progress are in the log, and the remaining moves follow from the sessions'
// owners.
type jobs struct {
	runs     map[uint64]*jobRun
	backoff  map[string]backoff
	avoided  map[string]time.Duration // workers to avoid, and until when
	starting map[string]bool          // workers with a pending StartJob
	pacer    movePacer
	turn     int
	busy     int // sessions of the moves that have not pivoted
	moving   int // those moves
}

type backoff struct {
	failures int
	until    time.Duration
}

// jobRun is one open job as this director runs it.
type jobRun struct {
	row    *wire.Job // the job's record as last read from the store
	busy   int       // sessions of the moves that have not pivoted
	open   int       // moves that have not ended
	rate   bucket
	ending bool // its EndJob is pending
	// wait is the reason why no move can begin. lastFailure describes the last failed
	// move.
	wait        *wire.Error
	lastFailure string
	// noTargetSince is the time since which no worker has been active. It is valid if
	// noTarget is set.
	noTargetSince time.Duration
	noTarget      bool
	order         drainOrder // drain: the order that the worker suggested
	idle          idleDrain  // drain: the sessions that move without a migration
	batches       batchDrain // drain: the sessions that share migrations
	cursor        string     // drain: the last session examined
	place         int        // rebalance: the next step of the plan
	tries         map[int]int
	retries       []retry // rebalance: steps to retry
	abandoned     uint64  // rebalance: steps given up
}

type retry struct {
	place int
	at    time.Duration
}

// JobStatus is the director's in-memory status of a job, which complements the job's
// row.
type JobStatus struct {
	Job    uint64
	Active int // sessions whose moves have not pivoted
	Window int // how many of those the pause budget currently allows
	// Wait is the reason why no move can begin (JOB_PAUSED, NO_TARGET, STATE_TOO_NEW, UNAVAILABLE), or
	// nil.
	Wait    *wire.Error
	Trouble string // the error of the last failed move
}

func newJobs() jobs {
	return jobs{
		runs: map[uint64]*jobRun{}, backoff: map[string]backoff{}, avoided: map[string]time.Duration{},
		starting: map[string]bool{},
	}
}

// planJobs starts and ends jobs, and returns their next moves. Jobs with a higher
// priority come first. Jobs of equal priority take turns, so that a drain of a million
// sessions does not hold up a drain of ten.
func (r *run) planJobs(now time.Duration, nowUS uint64, s *state.Reader) []*move {
	d := &r.jobs
	d.dropExpiredBackoffs(now)
	r.startMissingDrains(s)
	open := r.syncOpenJobs(s)
	if len(open) == 0 {
		return nil
	}
	d.applyPauseBudget(open)
	p := newPlacer(s, r.cfg.Alive, func(id string) bool { return d.isWorkerAvoided(id, now) })
	window := d.pacer.concurrencyLimit(now, max(r.cfg.DrainConcurrency, batchedMax))
	free := capacity{sessions: window - d.busy, moves: min(r.cfg.DrainConcurrency-d.moving, r.cfg.MovesMax-len(r.moves))}
	var starts []*move
	for _, j := range open {
		if !r.endJobOrAllowMoves(j, now, nowUS, s, p) {
			continue
		}
		allowed := j.movesAllowedByPace(now)
		p.policy = cmp.Or(j.row.GetPlacement(), r.cfg.Placement)
		drain := j.row.GetKind() == wire.JobKind_JOB_KIND_DRAIN
		var more []*move
		switch own := (capacity{min(allowed, free.sessions), free.moves}); {
		case own.sessions <= 0, own.moves <= 0:
		case !drain:
			more = r.planRebalanceMoves(j, now, nowUS, s, p, min(own.sessions, own.moves))
		case !j.awaitsCapacityForBatches(window, window-free.sessions):
			more = r.planDrain(j, now, nowUS, s, p, own)
		}
		sessions := 0
		for _, m := range more {
			sessions += m.sessionCount()
		}
		free = capacity{free.sessions - sessions, free.moves - len(more)}
		j.rate.take(sessions)
		starts = append(starts, more...)
		if drain {
			// Idle sessions have no pause, so they need none of the pacer's slots.
			j.idle.startBatch(r, j, now, s, p, allowed-sessions)
		}
	}
	return starts
}

// capacity says how many more sessions may begin to move, and in how many migrations.
type capacity struct{ sessions, moves int }

// movesAllowedByPace returns how many sessions the job's own rate and concurrency allow to move now.
func (j *jobRun) movesAllowedByPace(now time.Duration) int {
	n := math.MaxInt
	if c := int(j.row.GetPace().GetConcurrency()); c > 0 {
		n = c - j.busy - j.idle.pending
	}
	if rate := j.row.GetPace().GetRate(); rate > 0 {
		n = min(n, j.rate.refillAndCount(now, rate))
	}
	return n
}

// syncOpenJobs brings runs up to date with the tables, and returns them in the order
// in which they are served.
func (r *run) syncOpenJobs(s *state.Reader) []*jobRun {
	d := &r.jobs
	rows := s.OpenJobs()
	present := make(map[uint64]bool, len(rows))
	open := make([]*jobRun, 0, len(rows))
	for _, row := range rows {
		j := d.runs[row.GetId()]
		if j == nil {
			j = &jobRun{tries: map[int]int{}}
			d.runs[row.GetId()] = j
			r.cfg.Log.Info("running a job", "job", row.GetId(), "kind", row.GetKind(), "worker", row.GetWorker(), "by", row.GetBy())
		}
		j.row = row
		present[row.GetId()] = true
		open = append(open, j)
	}
	for id := range d.runs {
		if !present[id] {
			delete(d.runs, id)
		}
	}
	d.turn++
	if n := len(open); n > 0 {
		at := d.turn % n
		open = append(open[at:n:n], open[:at]...)
	}
	slices.SortStableFunc(open, func(a, b *jobRun) int { return cmp.Compare(a.row.GetPriority(), b.row.GetPriority()) })
	return open
}

// applyPauseBudget passes to the pacer the lowest pause budget of the running jobs. A pause
// budget is a job's limit on how long a move may pause a session.
func (d *jobs) applyPauseBudget(open []*jobRun) {
	var budget time.Duration
	var total, over uint64
	for _, j := range open {
		b := time.Duration(j.row.GetPace().GetMaxPauseUs()) * time.Microsecond
		if b == 0 || j.row.GetState() != wire.JobState_JOB_STATE_RUNNING {
			continue
		}
		if budget == 0 || b < budget {
			budget = b
		}
		for _, c := range j.row.GetPauses() {
			total += c.GetCount()
			if wire.PauseBucketMax(c.GetIndex()) > uint64(b/time.Microsecond) {
				over += c.GetCount()
			}
		}
	}
	if budget != d.pacer.budget {
		d.pacer.setBudget(budget)
		// Pauses measured under earlier directors count toward the job's p99.
		d.pacer.total, d.pacer.over = total, over
	}
}

// startMissingDrains starts a drain job for every draining worker that owns sessions
// but has no job, or whose last job finished before these sessions arrived.
func (r *run) startMissingDrains(s *state.Reader) {
	workers := s.Workers()
	active := slices.ContainsFunc(workers, func(w *wire.WorkerRow) bool {
		return w.GetState() == wire.WorkerState_WORKER_STATE_ACTIVE
	})
	for _, w := range workers {
		id := w.GetId()
		old := s.Job(w.GetJob())
		if w.GetState() != wire.WorkerState_WORKER_STATE_DRAINING || r.jobs.starting[id] ||
			old != nil && old.GetState() != wire.JobState_JOB_STATE_DONE || !s.OwnsAnySession(id) {
			continue
		}
		if !active {
			r.warnOnce("a drain waits", wire.Errorf(wire.Code_NO_TARGET, "no worker is active; start one, or end a drain"))
			continue
		}
		nonce := make([]byte, wire.IDBytes)
		if _, err := io.ReadFull(r.cfg.Rand, nonce); err != nil {
			r.warnOnce("cannot start a drain", err)
			continue
		}
		cmd := &wire.Command{Kind: &wire.Command_StartJob{StartJob: &wire.StartJob{
			Nonce: nonce, Kind: wire.JobKind_JOB_KIND_DRAIN, Worker: id, Incarnation: w.GetIncarnation(),
			UntilRegister: w.GetUntilRegister(), By: wire.Clip(w.GetReason(), migrate.ByBytesMax),
		}}}
		// The next scan handles a refusal (NO_TARGET, JOB_ACTIVE, STALE_INCARNATION).
		r.jobs.starting[id] = r.enqueueMaintenance([]proposal{{cmd, ignoreResult}}, func(error) {
			delete(r.jobs.starting, id)
			r.scanSoon = true
		})
	}
}

// endJobOrAllowMoves reports whether a job may begin moves. It ends a job that is finished or
// past its deadline. If the job only has to wait, j.wait is set to the reason.
func (r *run) endJobOrAllowMoves(j *jobRun, now time.Duration, nowUS uint64, s *state.Reader, p *placer) bool {
	j.wait = nil
	if j.ending {
		return false
	}
	row := j.row
	drain := row.GetKind() == wire.JobKind_JOB_KIND_DRAIN
	switch {
	case drain && !s.OwnsAnySession(row.GetWorker()):
		if j.open == 0 { // wait for the last moves, so that their pauses are recorded
			reason, failed := j.describeEmptyDrain(s)
			r.endJob(j, wire.JobState_JOB_STATE_DONE, wire.Code_OK, reason, failed)
		}
		return false
	case !drain && j.place >= int(row.GetPlanned()) && len(j.retries) == 0:
		if j.open == 0 {
			r.endJob(j, wire.JobState_JOB_STATE_DONE, wire.Code_OK, j.lastFailure, j.abandoned)
		}
		return false
	case row.GetDeadlineUs() != 0 && row.GetDeadlineUs() <= nowUS:
		left := r.remainingMoves(j, s)
		r.proposeEndJob(j, &wire.EndJob{
			Job: row.GetId(), State: wire.JobState_JOB_STATE_FAILED, Code: wire.Code_DEADLINE_PASSED, Failed: left,
			Reason: fmt.Sprintf("its deadline passed with %d sessions left; they stay where they are", left),
		})
		return false
	case row.GetState() == wire.JobState_JOB_STATE_PAUSED:
		j.wait = wire.Errorf(wire.Code_JOB_PAUSED, "paused: %s", row.GetReason())
		return false
	}
	if p.active == 0 {
		r.handleJobWithoutTarget(j, now, s, wire.Code_NO_TARGET, "no other worker is active", "start a node, or end a drain")
		return false
	}
	if drain && s.OwnsOnlyUnreadable(row.GetWorker()) {
		r.handleJobWithoutTarget(
			j,
			now,
			s,
			wire.Code_STATE_TOO_NEW,
			"no active worker can read the remaining sessions",
			"start a build with their state version",
		)
		return false
	}
	j.noTarget = false
	if err := p.checkAnyEligible(); err != nil {
		j.wait = wire.AsError(err)
		return false
	}
	if up, known := r.cfg.Alive(row.GetWorker()); drain && (known && !up || r.jobs.isWorkerAvoided(row.GetWorker(), now)) {
		j.wait = wire.Errorf(wire.Code_UNAVAILABLE, "the node does not respond; if it is dead, its sessions are given to others")
		return false
	}
	return true
}

// describeEmptyDrain returns the reason and the failed moves of a drain whose worker has no sessions
// left. If the worker was lost, a failover has taken the sessions that had not moved or ended.
func (j *jobRun) describeEmptyDrain(s *state.Reader) (reason string, failed uint64) {
	row := j.row
	switch lost := s.Worker(row.GetWorker()).GetState() == wire.WorkerState_WORKER_STATE_FENCED; {
	case lost && row.GetPlanned() > row.GetMoved():
		failed = row.GetPlanned() - row.GetMoved()
		return fmt.Sprintf("the node was lost before %d sessions had moved; see `baton report`", failed), failed
	case row.GetAborted() > 0:
		return fmt.Sprintf("%d moves were aborted and repeated; see `baton report`", row.GetAborted()), 0
	}
	return "", 0
}

// handleJobWithoutTarget handles a job without an active target. The job fails after a while,
// so that its caller learns that no node can take the sessions. The drained
// node stays draining and keeps them.
func (r *run) handleJobWithoutTarget(j *jobRun, now time.Duration, s *state.Reader, code wire.Code, why, advice string) {
	if !j.noTarget {
		j.noTarget, j.noTargetSince = true, now
	}
	if now-j.noTargetSince >= r.cfg.NoTargetAfter {
		left := r.remainingMoves(j, s)
		r.endJob(j, wire.JobState_JOB_STATE_FAILED, code, fmt.Sprintf("%s, %d sessions are left: %s", why, left, advice), left)
		return
	}
	j.wait = wire.Errorf(code, "%s; %s", why, advice)
}

// remainingMoves counts the moves that a job has not made yet.
func (r *run) remainingMoves(j *jobRun, s *state.Reader) (n uint64) {
	if j.row.GetKind() == wire.JobKind_JOB_KIND_DRAIN {
		return uint64(s.Counts().Owned[j.row.GetWorker()])
	}
	for i := range int(j.row.GetPlanned()) {
		if step, ok := s.PlanStep(j.row.GetId(), i); ok {
			if sum, there := s.Session(step.Session); there && sum.Epoch == step.Epoch && !sum.Asleep {
				n++
			}
		}
	}
	return n
}

func (r *run) endJob(j *jobRun, state wire.JobState, code wire.Code, reason string, failed uint64) {
	r.proposeEndJob(j, &wire.EndJob{
		Job: j.row.GetId(), State: state, Code: code, Reason: wire.Clip(reason, migrate.WhyBytesMax), Failed: failed,
	})
}

func (r *run) proposeEndJob(j *jobRun, end *wire.EndJob) {
	cmd := &wire.Command{Kind: &wire.Command_EndJob{EndJob: end}}
	// The next scan handles a refusal: JOB_NOT_DONE if sessions arrived meanwhile,
	// RETRY if the deadline was extended.
	j.ending = r.enqueueMaintenance([]proposal{{cmd, ignoreResult}}, func(error) {
		j.ending = false
		r.scanSoon = true
	})
}

// handleJobPivot frees the slot of a move that has pivoted, so that its job can begin another
// move. The session is served again, and the remaining commit delays no client.
func (r *run) handleJobPivot(m *move) {
	delete(r.jobs.backoff, m.req.Session)
	now := r.cfg.Clock.Now()
	for range m.machine.Migration().SessionCount() {
		r.jobs.pacer.recordPause(now, m.machine.PauseDuration(), m.began)
	}
	r.releaseJobSlot(m)
}

// takeJobSlot counts a move that begins against the limits of its job, and of all jobs.
func (r *run) takeJobSlot(m *move) {
	m.holdsSlot, m.began = true, r.jobs.pacer.now
	r.countJobSlots(m, 1)
}

// countJobSlots adds a move to the counts of moves that have not pivoted, or takes it out if sign is -1.
func (r *run) countJobSlots(m *move, sign int) {
	m.job.busy += sign * m.sessionCount()
	r.jobs.busy += sign * m.sessionCount()
	r.jobs.moving += sign
	if m.batch != nil {
		m.job.batches.pending += sign
	}
}

// releaseJobSlot frees the slot that a move occupies in its job.
func (r *run) releaseJobSlot(m *move) {
	if !m.holdsSlot {
		return
	}
	m.holdsSlot = false
	r.countJobSlots(m, -1)
	r.refillSoon = true
}

// handleJobFailure records why a job's move did not pivot, and schedules its retry.
func (r *run) handleJobFailure(now time.Duration, m *move) {
	d, j := &r.jobs, m.job
	switch wire.CodeOf(m.err) {
	case wire.Code_JOB_PAUSED, wire.Code_JOB_ENDED, wire.Code_UNKNOWN_JOB:
		if m.place >= 0 {
			j.retries = append(j.retries, retry{m.place, now})
		}
		return // not the session's fault
	}
	if m.err != nil {
		j.lastFailure = fmt.Sprintf("%s: %v", m.req.Session, m.err)
	}
	until := d.backOff(now, m.req.Session, m.machine.BlamedWorker(), m.machine.RetryAfter())
	if m.place >= 0 {
		j.retryStep(m.place, until)
	}
}

// backOff records a failed move of a session, and returns the time of its next attempt. who is the
// worker to avoid, if any. after is the delay that a deferral asked for, or 0.
func (d *jobs) backOff(now time.Duration, session, who string, after time.Duration) time.Duration {
	if who != "" {
		d.avoided[who] = now + max(avoidFor, after)
	}
	b := d.backoff[session]
	b.failures++
	b.until = now + min(backoffMin<<min(b.failures-1, 10), backoffMax)
	if after > 0 && who == "" {
		b.until = now + after
	}
	d.backoff[session] = b
	return b.until
}

func (d *jobs) isWorkerAvoided(id string, now time.Duration) bool { return d.avoided[id] > now }

// dropExpiredBackoffs drops expired entries. A session's failure count is kept for a while after its
// backoff, so that the next failure backs off longer.
func (d *jobs) dropExpiredBackoffs(now time.Duration) {
	for id, until := range d.avoided {
		if until <= now {
			delete(d.avoided, id)
		}
	}
	for id, b := range d.backoff {
		if b.until+backoffMax <= now {
			delete(d.backoff, id)
		}
	}
}

func (r *run) jobStatuses() []JobStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	list := make([]JobStatus, 0, len(r.jobs.runs))
	for id, j := range r.jobs.runs {
		most := r.cfg.DrainConcurrency
		if j.batches.pending > 0 {
			most = max(most, batchedMax)
		}
		window := r.jobs.pacer.concurrencyLimit(r.cfg.Clock.Now(), most)
		list = append(list, JobStatus{Job: id, Active: j.busy + j.idle.pending, Window: window, Wait: j.wait, Trouble: j.lastFailure})
	}
	slices.SortFunc(list, func(a, b JobStatus) int { return cmp.Compare(a.Job, b.Job) })
	return list
}
