package director

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

// scansPerPeriod is the maximum number of scans per ScanEvery that RequestScan can cause.
const scansPerPeriod = 10

// refillsPerPeriod is the maximum number of times per ScanEvery that jobs refill their
// free slots with new moves. A lower rate leaves slots idle; a higher rate starts moves
// singly that could share a call and a log entry.
const refillsPerPeriod = 25

// run is the director's state during one term of leadership. Its loop is the only
// goroutine that makes decisions. Calls to workers and commits complete on other
// goroutines and post their results to the inbox, so the loop never waits for a peer or
// for the log.
type run struct {
	cfg  *DirectorConfig
	wake chan struct{}
	wg   sync.WaitGroup // counts the pending calls to workers

	nudged atomic.Bool

	inboxMu sync.Mutex
	inbox   []func()
	closed  bool

	// mu guards the fields below. The loop holds it during each iteration (runPass).
	mu    sync.Mutex
	ctx   context.Context
	moves map[*move]struct{}
	// bySession indexes moves by session. Invariant: a session has at most one entry,
	// so that two moves of it never begin at once.
	bySession map[string]*move
	// queue holds the requests that wait for a free slot, sorted by priority. queued
	// indexes them by session.
	queue  []*move
	queued map[string]*move
	// ended holds the reports of the last endedMovesMax migrations, oldest first.
	ended []migrate.Report
	// confirms holds the moves to be confirmed at the end of this iteration of the loop.
	confirms []*confirmBatch
	// out holds the commands of moves to be proposed as one batch at the end of this iteration
	// of the loop.
	out []proposal

	gate         transferGate
	began        time.Duration
	lastScan     time.Duration
	scanSoon     bool
	lastRefill   time.Duration
	refillSoon   bool // a job has a free slot
	maint        maintenance
	jobs         jobs
	lastWarnings map[string]string // the last error logged with each message; see warnOnce
}

// proposal is a command and the callback for its result.
type proposal struct {
	cmd  *wire.Command
	done func(*wire.Result, error)
}

func newRun(ctx context.Context, cfg *DirectorConfig, c *counts) *run {
	r := &run{
		cfg:          cfg,
		wake:         make(chan struct{}, 1),
		ctx:          ctx,
		moves:        map[*move]struct{}{},
		bySession:    map[string]*move{},
		queued:       map[string]*move{},
		gate:         transferGate{running: map[*move]time.Duration{}},
		jobs:         newJobs(),
		lastWarnings: map[string]string{},
		began:        cfg.Clock.Now(),
		lastScan:     cfg.Clock.Now() - cfg.ScanEvery,
	}
	r.maint.suspects, r.maint.claims, r.maint.seen = map[string]*suspect{}, map[string]claim{}, map[string]firstSeen{}
	r.maint.overdue = map[string]*overdue{}
	r.maint.counts = c
	return r
}

// postToLoop queues fn to run in the loop. It returns false, and fn never runs, if the loop
// has ended.
func (r *run) postToLoop(fn func()) bool {
	r.inboxMu.Lock()
	closed := r.closed
	if !closed {
		r.inbox = append(r.inbox, fn)
	}
	r.inboxMu.Unlock()
	if !closed {
		r.wakeUp()
	}
	return !closed
}

func (r *run) requestScan() {
	if !r.nudged.Swap(true) {
		r.wakeUp()
	}
}

func (r *run) wakeUp() {
	select {
	case r.wake <- struct{}{}:
	default: // a wake-up is already pending
	}
}

// loop calls runPass whenever work is due, until ctx ends. It then abandons all moves, which
// the next director finds in the log, and waits for its pending calls.
func (r *run) loop(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r.ctx = ctx
	for ctx.Err() == nil {
		wait := r.runPass()
		timer := r.cfg.Clock.AfterFunc(wait, r.wakeUp)
		select {
		case <-ctx.Done():
		case <-r.wake:
		}
		timer.Stop()
	}
	cancel()
	r.inboxMu.Lock()
	r.closed = true
	rest := r.inbox
	r.inbox = nil
	r.inboxMu.Unlock()
	r.mu.Lock()
	for _, fn := range rest {
		fn()
	}
	r.out = nil
	for m := range r.moves {
		r.abandonMove(m)
	}
	for _, m := range r.queue {
		r.rejectMove(m, errNotLeader())
	}
	r.queue = nil
	for _, sus := range r.maint.suspects {
		r.endSuspicion(sus, errNotLeader())
	}
	r.mu.Unlock()
	r.wg.Wait()
}

// runPass is one iteration of the director's loop. It does all work that is due, and returns
// the time until more is due.
func (r *run) runPass() time.Duration {
	r.inboxMu.Lock()
	inbox := r.inbox
	r.inbox = nil
	r.inboxMu.Unlock()

	r.mu.Lock()
	defer r.mu.Unlock()
	for _, fn := range inbox {
		fn()
	}
	now := r.cfg.Clock.Now()
	r.fireTimeouts(now)
	slow := r.releaseSlowTransfers(now)
	if r.nudged.Swap(false) {
		r.scanSoon = true
	}
	if now >= r.nextScanTime() {
		r.lastScan, r.scanSoon = now, false
		r.lastRefill, r.refillSoon = now, false
		r.scanStore(now)
	} else if r.refillSoon && now >= r.nextRefillTime() {
		r.lastRefill, r.refillSoon = now, false
		r.refillJobs(now)
	}
	wake, suspects := r.stepSuspects(now)
	r.startQueuedMoves()
	r.flushConfirmsAndProposals()
	due := min(r.nextScanTime(), slow)
	if suspects {
		due = min(due, wake)
	}
	if r.refillSoon {
		due = min(due, r.nextRefillTime())
	}
	return max(min(due, r.nextMoveDeadline())-r.cfg.Clock.Now(), 0)
}

// nextMoveDeadline returns the earliest deadline of any move.
func (r *run) nextMoveDeadline() time.Duration {
	due := time.Duration(math.MaxInt64)
	for m := range r.moves {
		if at, ok := m.machine.Deadline(); ok {
			due = min(due, at)
		}
	}
	return due
}

// nextScanTime returns the time of the next scan.
func (r *run) nextScanTime() time.Duration {
	earliest := r.lastScan + r.cfg.ScanEvery/scansPerPeriod
	if r.scanSoon {
		return earliest
	}
	return max(earliest, min(r.lastScan+r.cfg.ScanEvery, r.maint.nextOverdue))
}

// nextRefillTime returns the earliest time at which refillJobs may run again.
func (r *run) nextRefillTime() time.Duration { return r.lastRefill + r.cfg.ScanEvery/refillsPerPeriod }

// refillJobs begins moves in the free slots of jobs.
func (r *run) refillJobs(now time.Duration) {
	var starts []*move
	nowUS := r.cfg.NowUS()
	r.cfg.View(func(s *state.Reader) { starts = r.planJobs(now, nowUS, s) })
	r.beginJobMoves(starts)
}

// beginJobMoves begins moves that jobs have planned.
func (r *run) beginJobMoves(moves []*move) {
	for _, m := range moves {
		r.beginMove(m)
	}
	r.flushMaintenance()
}

// fireTimeouts notifies the moves whose deadline has passed.
func (r *run) fireTimeouts(now time.Duration) {
	if r.nextMoveDeadline() > now {
		return
	}
	for _, m := range r.sortedMoves() {
		if at, ok := m.machine.Deadline(); ok && at <= now {
			r.stepMove(m, migrate.Input{Kind: migrate.InTime})
		}
	}
}

// scanStore reads the store once and starts the work that it requires: fences, assignments,
// expiries, ticks, job moves and orphaned migrations.
func (r *run) scanStore(now time.Duration) {
	var orphans []*wire.Migration
	var workers []*wire.WorkerRow
	var seen []observation
	var starts []*move
	nowUS := r.cfg.NowUS()
	r.cfg.View(func(s *state.Reader) {
		orphans = r.findOrphanedMigrations(s)
		seen = r.observeMoves(s)
		workers, r.maint.lease = s.Workers(), s.LeaseDuration()
		r.queueAssignments(nowUS, s)
		r.queueWakeups(nowUS, s)
		r.queueExpiries(now, nowUS, s)
		r.queueTickIfDue(now, nowUS, s)
		starts = r.planJobs(now, nowUS, s)
	})
	r.updateSuspicions(now, workers)
	r.queueLagReports(workers)
	for _, m := range orphans {
		r.adoptMigration(m)
	}
	for i := range seen {
		r.stepMove(seen[i].m, seen[i].in)
	}
	r.beginJobMoves(starts)
}

// flushConfirmsAndProposals sends the pending confirmation requests, and proposes the pending
// commands of moves as one batch.
func (r *run) flushConfirmsAndProposals() {
	r.sendConfirms()
	if len(r.out) == 0 {
		return
	}
	batch := r.out
	r.out = nil
	r.proposeAll(batch)
}

// proposeAll commits a batch with one Propose. Each command's callback runs in the
// loop.
func (r *run) proposeAll(batch []proposal) {
	cmds := make([]*wire.Command, len(batch))
	for i := range batch {
		cmds[i] = batch[i].cmd
	}
	r.cfg.Propose(cmds, func(res []*wire.Result, err error) {
		if err == nil && len(res) != len(cmds) {
			err = wire.Errorf(wire.Code_INTERNAL, "%d commands got %d results", len(cmds), len(res))
		}
		r.postToLoop(func() {
			for i := range batch {
				if err != nil {
					batch[i].done(nil, err)
				} else {
					batch[i].done(res[i], nil)
				}
			}
		})
	})
}

// warnOnce logs a warning, unless the same message was last logged with the same error.
func (r *run) warnOnce(msg string, err error) {
	if text := err.Error(); text != r.lastWarnings[msg] {
		r.lastWarnings[msg] = text
		r.cfg.Log.Warn(msg, "err", err)
	}
}

// sortedMoves returns the moves in the order in which they began, so that behaviour
// does not depend on map order.
func (r *run) sortedMoves() []*move {
	ms := make([]*move, 0, len(r.moves))
	for m := range r.moves {
		ms = append(ms, m)
	}
	slices.SortFunc(ms, func(a, b *move) int {
		if a.order < b.order {
			return -1
		}
		return 1
	})
	return ms
}

func (r *run) moveReports() []migrate.Report {
	r.mu.Lock()
	defer r.mu.Unlock()
	reps := make([]migrate.Report, 0, len(r.moves))
	for _, m := range r.sortedMoves() {
		reps = append(reps, r.moveReport(m))
	}
	slices.SortStableFunc(reps, func(a, b migrate.Report) int {
		switch {
		case a.Migration < b.Migration:
			return -1
		case a.Migration > b.Migration:
			return 1
		}
		return 0
	})
	return reps
}
