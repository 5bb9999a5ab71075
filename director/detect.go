package director

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"slices"
	"time"

	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/probe"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// claimTime is how long a restarted worker's report that its former incarnation has ended
	// stays valid, unless the worker repeats it.
	claimTime = 3 * time.Second
	// probesPerLease is how often per lease.Patience the management port of a worker that may be
	// dead is probed.
	probesPerLease = 4
)

// Fencing provides the voters' promises and the liveness signals that a director needs
// to fence a worker. Only Ask and CheckPort may block.
type Fencing interface {
	// Electorate returns the servers that must agree to a fence (lease rule L4).
	Electorate() lease.Electorate
	// Ask sends a poll request to a voter and returns its response.
	Ask(ctx context.Context, req lease.Request) (lease.Promise, error)
	// Own returns this node's promise to an incarnation.
	Own(incarnation uint64) lease.Promise
	// Ended reports whether the process of an incarnation is proven to have ended
	// (lease rule L7).
	Ended(worker string, incarnation uint64) bool
	// CheckPort connects to the worker's management port, and asks for its incarnation.
	CheckPort(ctx context.Context, worker *wire.WorkerRow) PortFinding
}

// PortFinding is what a worker's management port shows about its incarnation.
type PortFinding uint8

const (
	// PortInconclusive means that the incarnation runs, or that the port does not respond.
	PortInconclusive PortFinding = iota
	// PortRefuses means that the port refuses connections, or that another process has it.
	PortRefuses
	// PortGivenUp means that the process runs, and has ended the incarnation itself. That is no crash.
	PortGivenUp
	// PortLate means that the port has responded late for seconds, while those of a majority are prompt.
	PortLate
)

// claim is a restarted worker's report that its former incarnation has ended.
type claim struct {
	incarnation uint64
	at          time.Duration
}

// firstSeen records when this director first saw an incarnation. A new incarnation gets
// lease.Patience to start renewing.
type firstSeen struct {
	incarnation uint64
	at          time.Duration
}

// suspect is a worker that may be dead, and the state of its failover up to the fence.
//
// A failover gives the sessions of a lost worker to other workers. The difficulty is that a dead worker looks the same
// as one that is paused or cut off, and such a worker may go on at any moment. Its writes pass through the log, where
// the store can refuse them. Its reads do not: it answers them from memory while it holds a lease, which means that a
// majority of the voters has promised not to agree to its fence for a time T. So the lease must have ended, for good,
// before another worker may write.
//
// The director's loop drives steps 1 to 5 with run.mu held. Requests and commits run on other goroutines, and post
// their results to the loop. A voter grants and withdraws promises under one mutex, so the two never race.
//
//  1. Suspicion (updateSuspicions). The worker's renewals have not reached the leader for T/2, or gossip, the restarted
//     node or an operator reports it dead. After missed renewals the director dials the worker's machine (overdue.go).
//     A kernel accepts connections even for a stalled process, so a dial without a response suggests a lost machine.
//     Without this probe, a lost machine would get the long wait of step 2. A suspicion alone changes nothing.
//  2. Poll (stepPoll, lease.Poll). The director asks all voters how long their promises still run, until a majority has
//     none left. A worker that still renews with a majority never gets past this step. If missed renewals are the only
//     evidence, the director then waits at least another second, or every stall would cost a failover. Without the
//     poll, a voter that alone has lost its link to a healthy worker would withdraw in step 3. A withdrawal is
//     final, so a worker that learns of even one ends its incarnation, and gives up its sessions.
//  3. Withdrawal (lease.Server). Each voter whose promise has expired refuses all later renewals of the incarnation,
//     and syncs that decision before it responds. Any two majorities share a voter, so once a majority has withdrawn,
//     the lease is over and cannot be renewed. Without this step, the worker could wake up after the poll, renew with
//     voters that have not applied the fence yet, and answer reads that miss the new owner's writes. Without the sync,
//     a restarted voter could promise again.
//  4. Fence (proposeFence). The director commits FenceWorker, and from that entry on the store refuses every command of
//     the incarnation. Withdrawals stop only reads under the lease: without the fence, the old owner could still commit
//     writes, and the store would refuse step 5. The store refuses the fence if the voters have changed since the poll,
//     because the new voters could grant a lease.
//  5. Inherit (queueAssignments, store/inherit.go). The director commits a new owner and a new epoch for up
//     to 1,024 sessions in one command, beginning with the sessions in use. Until then nobody serves them. No state is
//     copied, because the new owner has a replica. The clients stay attached in the log; otherwise each client would need a
//     commit to return, and all of them at once.
//  6. Return of the clients (worker/failover.go, on each session's actor). A client connects to the new owner, and
//     repeats its unanswered requests under the same numbers. The deduplication window was committed with each write,
//     so the new owner runs only the requests that had not taken effect. Without the repeat a call could be lost, and under
//     a new number it could take effect twice. The new owner detaches the clients that do not return, which would otherwise
//     keep their sessions from expiring.
//
// If the node's supervisor proves that the process has ended, nothing can answer reads any more, and steps 2 and 3 are
// skipped. If the leader is lost midway, the next director starts at step 1: withdrawals are on the voters' disks, and
// the fence and the sessions without an owner are in the replicated state. A leader that is itself cut off suspects
// everybody, but reaches no majority in step 2.
//
// A simpler design would reassign the sessions after a timeout, and rely on the new epoch to refuse the old owner's
// writes. But an old owner that is only cut off from the leader would not learn of that, and would go on answering
// reads with stale state. To be safe, each read would need a round trip to the leader and a majority. The leader alone
// could grant the leases instead, but a new leader would not know what its predecessor had granted, and no lease could
// be renewed during an election.
//
// The rules of leases, and the assumption about clocks, are in cluster/lease/DESIGN.md.
type suspect struct {
	row   *wire.WorkerRow
	why   string
	since time.Duration
	// gone and port are evidence of death besides missed renewals, which spares the poll its additional wait
	// (lease.Conditions.Dead). gone is true if the restarted worker or an operator has reported the death, if gossip has
	// and no probe contradicts it, or if the worker's machine is silent.
	// port is what the last check of the worker's management port has found.
	gone bool
	port PortFinding
	// ended is true if the process is proven to have ended, so that promises do not
	// matter.
	ended   bool
	probing bool
	probeAt time.Duration

	poll *lease.Poll // nil between polls
	wake time.Duration
	// fencing is true while the FenceWorker command is being committed. After a failure, the command is not proposed
	// again before the time in the field retry.
	fencing bool
	logged  bool // the fence has been logged
	retry   time.Duration
	// waiters are the callbacks of Fence calls that wait for the outcome.
	waiters []func(error)
}

// Detection summarizes failure detection since the process started.
type Detection struct {
	// Suspects maps the id of each suspected worker to the reason.
	Suspects map[string]string
	// FalseAlarms counts suspicions that ended without a fence, Fences the others.
	FalseAlarms, Fences uint64
}

// updateSuspicions starts and ends suspicions. It must be called outside View, because the
// promises have their own lock, under which the store is read.
func (r *run) updateSuspicions(now time.Duration, workers []*wire.WorkerRow) {
	k := &r.maint
	k.nextOverdue = math.MaxInt64
	present := map[string]bool{}
	for _, w := range workers {
		id := w.GetId()
		sus := k.suspects[id]
		if sus != nil && (sus.row.GetIncarnation() != w.GetIncarnation() || w.GetState() == wire.WorkerState_WORKER_STATE_FENCED) {
			r.endSuspicion(sus, nil)
			sus = nil
		}
		if w.GetState() == wire.WorkerState_WORKER_STATE_FENCED {
			continue
		}
		present[id] = true
		if k.seen[id].incarnation != w.GetIncarnation() {
			k.seen[id] = firstSeen{w.GetIncarnation(), now}
			if !k.scanned { // the incarnation predates this term
				k.seen[id] = firstSeen{w.GetIncarnation(), now - lease.TMax}
			}
		}
		why, gone := r.suspicionReason(now, w)
		ended := r.cfg.Fencing.Ended(id, w.GetIncarnation())
		if ended {
			why, gone = reasonProcessEnded, true
		}
		switch {
		case why == "" && sus != nil && sus.isCancelable():
			k.falseAlarms.Add(1)
			r.cfg.times.recordFalseAlarm(id, w.GetIncarnation())
			r.cfg.Log.Info("a suspicion was unfounded", "worker", id, "name", w.GetName(), "why", sus.why)
			delete(k.suspects, id)
		case why != "" && sus == nil:
			r.cfg.Log.Info("a worker is suspected", "worker", id, "name", w.GetName(), "why", why)
			r.cfg.times.recordSuspicion(id, w.GetIncarnation(), why)
			k.suspects[id] = &suspect{row: w, why: why, since: now, gone: gone, ended: ended, wake: now}
		case ended && !sus.ended:
			sus.why, sus.gone, sus.ended, sus.wake = why, true, true, now
		case gone && !sus.gone: // the fence names the first evidence of death
			sus.why = why
			sus.gone = true
		case why != "":
			if sus.why == reasonMissedRenewals && why == reasonGossip { // name gossip, whichever of the two signals came first
				sus.why = why
			}
			sus.gone = gone || len(sus.waiters) > 0 // an operator's pending Fence call still counts as evidence of death
		}
	}
	k.scanned = true
	for id, sus := range k.suspects {
		if !present[id] {
			r.endSuspicion(sus, nil)
		}
	}
	for id := range k.seen {
		if !present[id] {
			delete(k.seen, id)
			delete(k.overdue, id)
		}
	}
}

// suspicionReason returns why a worker may be dead, or "" if it seems alive. gone is true if
// the reason is evidence of death beyond missed renewals.
func (r *run) suspicionReason(now time.Duration, w *wire.WorkerRow) (why string, gone bool) {
	k := &r.maint
	id, incarnation := w.GetId(), w.GetIncarnation()
	if c, ok := k.claims[id]; ok {
		if c.incarnation == incarnation && now-c.at < claimTime {
			return "a new start of it follows", true
		}
		delete(k.claims, id)
	}
	own := r.cfg.Fencing.Own(incarnation)
	if own.Withdrawn {
		return "a leader has given it up", false
	}
	if now-k.seen[id].at <= lease.Patience(k.lease) {
		return "", false // too new to have renewed, or for gossip to know that it is back
	}
	late := r.trackRenewals(now, w, own)
	if alive, known := r.cfg.Alive(id); known && !alive {
		machineAnswers := r.cfg.Probe != nil && (late == nil || late.finding == probe.Responds)
		return reasonGossip, !machineAnswers // gossip takes a long pause for death
	}
	if late != nil && late.finding == probe.Silent {
		return reasonSilent, true
	}
	if late != nil && late.isSuspicious(r.cfg.Awake.Now(), k.lease) {
		return reasonMissedRenewals, false
	}
	return "", false
}

// isCancelable reports whether the suspicion can simply be dropped: no caller waits for
// it, and neither a withdrawal nor a fence has been requested.
func (s *suspect) isCancelable() bool {
	return len(s.waiters) == 0 && !s.fencing && (s.poll == nil || s.poll.State() < lease.PollWithdrawing)
}

// endSuspicion ends a suspicion and passes err to its waiters.
func (r *run) endSuspicion(sus *suspect, err error) {
	for _, done := range sus.waiters {
		done(err)
	}
	sus.waiters = nil
	if r.maint.suspects[sus.row.GetId()] == sus {
		delete(r.maint.suspects, sus.row.GetId())
	}
}

// stepSuspects advances the polls and returns when the next step is due. any is false
// if there is no suspect.
func (r *run) stepSuspects(now time.Duration) (due time.Duration, any bool) {
	list := make([]*suspect, 0, len(r.maint.suspects))
	for _, sus := range r.maint.suspects {
		list = append(list, sus)
	}
	slices.SortFunc(list, func(a, b *suspect) int { return cmp.Compare(a.row.GetId(), b.row.GetId()) })
	for _, sus := range list {
		r.probePort(sus, now)
		r.stepPoll(sus, now)
		if !any || sus.wake < due {
			due, any = sus.wake, true
		}
	}
	return due, any
}

// stepPoll advances the poll of one suspect, and fences it once the voters agree.
func (r *run) stepPoll(sus *suspect, now time.Duration) {
	if sus.fencing {
		sus.wake = now + r.cfg.ScanEvery
		return
	}
	if now < sus.retry {
		sus.wake = sus.retry
		return
	}
	if sus.poll == nil && now < sus.wake {
		return
	}
	all := r.cfg.Fencing.Electorate()
	if len(all.Voters) == 0 {
		sus.wake = now + r.cfg.ScanEvery
		return
	}
	if sus.ended {
		r.proposeFence(sus, all.Config, now)
		return
	}
	if sus.poll == nil || sus.poll.VoterConfig() != all.Config {
		sus.poll = lease.NewPoll(now, sus.row.GetIncarnation(), all.Config, all.Voters)
	}
	cond := lease.Conditions{Dead: sus.gone || sus.port != PortInconclusive, T: r.maint.lease, MayFence: all.MayFence, Earlier: all.Earlier}
	cond.Paused = env.Paused(r.cfg.Awake)
	reqs, wake := sus.poll.Step(now, cond)
	sus.wake = wake
	for _, req := range reqs {
		r.sendPollRequest(sus, sus.poll, req)
	}
	switch sus.poll.State() {
	case lease.PollAgreed:
		if all.MayFence {
			r.proposeFence(sus, sus.poll.VoterConfig(), now)
		}
	case lease.PollAlive:
		// The worker renews with a majority; perhaps it only cannot reach this node.
		// Poll again later.
		sus.poll, sus.wake = nil, now+r.maint.lease/2
		if len(sus.waiters) > 0 {
			r.endSuspicion(sus, wire.Errorf(wire.Code_LEASE_HELD,
				"node %s renews its lease: it is alive, and cannot be fenced; drain it, or stop it first", sus.row.GetName()))
		}
	}
}

// pollTimeoutMin is the minimum timeout of a poll request, however short leases are.
const pollTimeoutMin = 500 * time.Millisecond

// sendPollRequest sends one request of a poll in the background.
func (r *run) sendPollRequest(sus *suspect, poll *lease.Poll, req lease.Request) {
	ctx, cancel := context.WithTimeout(r.ctx, max(r.maint.lease, pollTimeoutMin))
	r.wg.Go(func() {
		defer cancel()
		got, err := r.cfg.Fencing.Ask(ctx, req)
		if err != nil {
			return // the poll tolerates lost responses
		}
		r.postToLoop(func() {
			poll.ReceivePromise(r.cfg.Clock.Now(), req, got)
			if sus.poll == poll {
				sus.wake = r.cfg.Clock.Now()
			}
		})
	})
}

// probePort checks in the background whether the suspect's port has evidence besides missed
// renewals that the incarnation is over.
func (r *run) probePort(sus *suspect, now time.Duration) {
	if sus.probing || now < sus.probeAt || sus.gone || sus.port != PortInconclusive {
		return
	}
	sus.probing = true
	ctx, cancel := context.WithTimeout(r.ctx, lease.Patience(r.maint.lease))
	row := sus.row
	again := lease.Patience(r.maint.lease) / probesPerLease
	r.wg.Go(func() {
		defer cancel()
		finding := r.cfg.Fencing.CheckPort(ctx, row)
		r.postToLoop(func() {
			sus.probing = false
			sus.port = finding
			sus.probeAt = r.cfg.Clock.Now() + again
			sus.wake = min(sus.wake, r.cfg.Clock.Now())
		})
	})
}

// The reasons that operators see for a suspicion or a fence.
const (
	reasonMissedRenewals = "missed renewals"
	reasonGossip         = "dead by gossip"
	// reasonProcessEnded also explains why a restarted worker loses its sessions.
	reasonProcessEnded = "its process has ended"
)

// proposeFence proposes FenceWorker. Either a majority of the voters of config has agreed, or
// the process is proven to have ended.
func (r *run) proposeFence(sus *suspect, config uint64, now time.Duration) {
	id, incarnation := sus.row.GetId(), sus.row.GetIncarnation()
	why := sus.why
	switch {
	case sus.ended:
	case sus.port == PortRefuses:
		why += ": its port refuses connections" // so does a firewall in front of a process that runs
	case sus.port == PortGivenUp:
		why += ": it has given up its sessions, because it takes no part in the log"
	case sus.port == PortLate:
		why += ": its link is slow, or loses packets"
	}
	if !sus.logged { // log only the first attempt
		level := slog.LevelWarn
		if r.stoppedCleanly(id) {
			level = slog.LevelInfo
		}
		r.cfg.Log.Log(r.ctx, level, "fencing a worker", "worker", id, "name", sus.row.GetName(),
			"incarnation", incarnation, "why", why, "suspected_for", now-sus.since)
	}
	sus.logged = true
	r.cfg.times.recordPromisesOut(id, incarnation)
	sus.fencing = true
	cmd := &wire.Command{Kind: &wire.Command_FenceWorker{FenceWorker: &wire.FenceWorker{
		Id: id, Incarnation: incarnation, Reason: why, VoterConfig: config, ProcessEnded: sus.ended || sus.port == PortRefuses,
	}}}
	r.proposeAll([]proposal{{cmd, func(res *wire.Result, err error) {
		sus.fencing = false
		sus.retry = r.cfg.Clock.Now() + r.cfg.ScanEvery
		switch {
		case err != nil:
			r.warnOnce("cannot fence a worker yet", err)
		case res.GetCode() == wire.Code_LEASE_OTHER_CONFIG:
			sus.poll = nil // the voters changed during the poll
		default: // the incarnation is already fenced or replaced
			r.maint.fences.Add(1)
			if res.GetCode() == wire.Code_OK && !res.GetDuplicate() {
				r.cfg.times.recordFence(id, incarnation)
			}
			r.endSuspicion(sus, nil)
			r.scanSoon = true
			r.assignOwnerlessNow()
		}
	}}})
}

// stoppedCleanly reports whether a worker was drained and owns nothing, as after a
// planned stop.
func (r *run) stoppedCleanly(id string) (yes bool) {
	r.cfg.View(func(s *state.Reader) {
		yes = s.Worker(id).GetState() == wire.WorkerState_WORKER_STATE_DRAINING && !s.OwnsAnySession(id)
	})
	return yes
}

// ReportRestart reports that an incarnation is dead because its worker has restarted. Gossip
// cannot detect that: it does not distinguish the new process from the old. The report
// is valid for a few seconds, so the caller must repeat it.
func (d *Director) ReportRestart(worker string, incarnation uint64) {
	if r := d.cur.Load(); r != nil {
		r.postToLoop(func() {
			r.maint.claims[worker] = claim{incarnation, r.cfg.Clock.Now()}
			r.scanSoon = true
		})
	}
}

// Fence fences an incarnation that an operator declares lost, and returns once the
// fence is committed. The declaration replaces the signal from gossip; the voters'
// promises must still expire.
//
// Errors are *wire.Error: LEASE_HELD (it renews: it is alive), UNKNOWN_WORKER,
// STALE_INCARNATION, NOT_LEADER, DEADLINE_EXCEEDED.
func (d *Director) Fence(ctx context.Context, worker string, incarnation uint64) error {
	r := d.cur.Load()
	if r == nil {
		return errNotLeader()
	}
	done := make(chan error, 1)
	if !r.postToLoop(func() { r.requestFence(worker, incarnation, func(err error) { done <- err }) }) {
		return errNotLeader()
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return wire.Errorf(
			wire.Code_DEADLINE_EXCEEDED,
			"too few servers have agreed to the fence in time; the attempt continues while the node seems dead",
		)
	}
}

// operatorReason is the reason recorded for a fence that an operator requested.
const operatorReason = "an operator declared it lost"

func (r *run) requestFence(worker string, incarnation uint64, done func(error)) {
	var row *wire.WorkerRow
	r.cfg.View(func(s *state.Reader) { row, r.maint.lease = s.Worker(worker), s.LeaseDuration() })
	switch {
	case row == nil:
		done(wire.Errorf(wire.Code_UNKNOWN_WORKER, "there is no such worker"))
		return
	case row.GetIncarnation() != incarnation:
		done(wire.Errorf(wire.Code_STALE_INCARNATION, "it has registered again since"))
		return
	case row.GetState() == wire.WorkerState_WORKER_STATE_FENCED:
		done(nil)
		return
	}
	now := r.cfg.Clock.Now()
	sus := r.maint.suspects[worker]
	if sus == nil {
		r.cfg.times.recordSuspicion(worker, incarnation, operatorReason)
		sus = &suspect{row: row, since: now}
		r.maint.suspects[worker] = sus
	}
	sus.why, sus.gone, sus.wake = operatorReason, true, now
	sus.waiters = append(sus.waiters, done)
}

// suspectReasons maps the id of each suspect to the reason for the suspicion.
func (r *run) suspectReasons() map[string]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := make(map[string]string, len(r.maint.suspects))
	for id, sus := range r.maint.suspects {
		out[id] = sus.why
	}
	return out
}
