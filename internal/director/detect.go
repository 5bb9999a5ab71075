package director

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/lease"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	// claimTime is how long a claim stands unless it is repeated.
	claimTime = 3 * time.Second
	// probesPerLease is how often in T a suspect's port is tried.
	probesPerLease = 4
)

// Fencing is what a director needs to fence a worker: the servers' promises, and
// one more sign of whether the worker lives. Nothing but Ask and Refused may
// block.
type Fencing interface {
	// Electorate returns the servers that must agree to a fence (lease rule L4).
	Electorate() lease.Electorate
	// Ask brings a question to a server.
	Ask(ctx context.Context, ask lease.Request) (lease.Promise, error)
	// Own is this node's own promise to an incarnation.
	Own(incarnation uint64) lease.Promise
	// Ended reports whether the process of an incarnation is proven to have ended
	// (lease rule L7).
	Ended(worker string, incarnation uint64) bool
	// Refused reports whether the worker's management port refuses connections.
	Refused(ctx context.Context, worker *wire.WorkerRow) bool
}

// claim is what a new start of a worker says of its former incarnation.
type claim struct {
	incarnation uint64
	at          time.Duration
}

// firstSeen is when an incarnation was first seen here: it cannot have renewed much
// before.
type firstSeen struct {
	incarnation uint64
	at          time.Duration
}

// suspect is a worker that may be dead. Whatever began the suspicion only begins
// the poll of the servers' promises; the fence waits until those have run out.
type suspect struct {
	row   *wire.WorkerRow
	why   string
	since time.Duration
	// gone is the second key: gossip, a claim or an operator says so. refused is
	// another: nothing listens at its port.
	gone, refused bool
	// ended: its process is proven to have ended, so its promises do not matter.
	ended   bool
	probing bool
	probeAt time.Duration

	poll *lease.Poll // nil: none at the moment
	wake time.Duration
	// fencing: the fence is with the log. It is not proposed again before retry.
	fencing bool
	told    bool // in the log
	retry   time.Duration
	// asked are operators who wait for the outcome.
	asked []func(error)
}

// Detection is what directors have noticed since the process began.
type Detection struct {
	// Suspects are the workers suspected now, by id, and why.
	Suspects map[string]string
	// FalseAlarms counts suspicions that ended without a fence, Fences the others.
	FalseAlarms, Fences uint64
}

// watchWorkers finds whom to suspect, and whom no longer. It is called outside
// View: the promises have a lock of their own, under which the tables are read.
func (r *run) watchWorkers(now time.Duration, workers []*wire.WorkerRow) {
	k := &r.keep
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
			if !k.looked { // it was there before this term
				k.seen[id] = firstSeen{w.GetIncarnation(), now - lease.TMax}
			}
		}
		why, gone := r.hint(now, w)
		ended := r.cfg.Fencing.Ended(id, w.GetIncarnation())
		if ended {
			why, gone = wire.ProcessEnded, true
		}
		switch {
		case why == "" && sus != nil && sus.idle():
			k.falseAlarms.Add(1)
			r.cfg.Log.Info("a suspicion was unfounded", "worker", id, "name", w.GetName(), "why", sus.why)
			delete(k.suspects, id)
		case why != "" && sus == nil:
			r.cfg.Log.Info("a worker is suspected", "worker", id, "name", w.GetName(), "why", why)
			r.cfg.times.suspected(id, w.GetIncarnation(), why)
			k.suspects[id] = &suspect{row: w, why: why, since: now, gone: gone, ended: ended, wake: now}
		case ended && !sus.ended:
			sus.why, sus.gone, sus.ended, sus.wake = why, true, true, now
		case why != "":
			sus.gone = gone || len(sus.asked) > 0 // an operator's word counts on
		}
	}
	k.looked = true
	for id, sus := range k.suspects {
		if !present[id] {
			r.endSuspicion(sus, nil)
		}
	}
	for id := range k.seen {
		if !present[id] {
			delete(k.seen, id)
		}
	}
}

// hint returns why a worker may be dead, empty if it seems alive, and whether that is
// enough without further signs.
func (r *run) hint(now time.Duration, w *wire.WorkerRow) (why string, gone bool) {
	k := &r.keep
	id, incarnation := w.GetId(), w.GetIncarnation()
	if c, ok := k.claims[id]; ok {
		if c.incarnation == incarnation && now-c.at < claimTime {
			return "a new start of it follows", true
		}
		delete(k.claims, id)
	}
	own := r.cfg.Fencing.Own(incarnation)
	if own.Withdrawn {
		return "a fence was begun", false
	}
	if now-k.seen[id].at <= k.lease {
		return "", false // it has had no time to renew, nor gossip to hear of its return
	}
	if alive, known := r.cfg.Alive(id); known && !alive {
		return "dead by gossip", true
	}
	if !own.Quiet && own.Left <= k.lease/2 {
		return "missed renewals", false
	}
	return "", false
}

// idle reports whether only hints keep the suspicion: no caller waits for it, and no
// server is being asked to withdraw.
func (s *suspect) idle() bool {
	return len(s.asked) == 0 && !s.fencing && (s.poll == nil || s.poll.State() < lease.PollWithdrawing)
}

// endSuspicion ends a suspicion: its callers get err.
func (r *run) endSuspicion(sus *suspect, err error) {
	for _, tell := range sus.asked {
		tell(err)
	}
	sus.asked = nil
	if r.keep.suspects[sus.row.GetId()] == sus {
		delete(r.keep.suspects, sus.row.GetId())
	}
}

// stepSuspects carries the polls on, and returns when to come again.
func (r *run) stepSuspects(now time.Duration) (due time.Duration, any bool) {
	list := make([]*suspect, 0, len(r.keep.suspects))
	for _, sus := range r.keep.suspects {
		list = append(list, sus)
	}
	slices.SortFunc(list, func(a, b *suspect) int { return cmp.Compare(a.row.GetId(), b.row.GetId()) })
	for _, sus := range list {
		r.probe(sus, now)
		r.stepPoll(sus, now)
		if !any || sus.wake < due {
			due, any = sus.wake, true
		}
	}
	return due, any
}

// stepPoll does what the poll of one suspect calls for.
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
		r.fence(sus, all.Config, now)
		return
	}
	if sus.poll == nil || sus.poll.Config() != all.Config {
		sus.poll = lease.NewPoll(now, sus.row.GetIncarnation(), all.Config, all.Voters)
	}
	keys := lease.Conditions{Dead: sus.gone || sus.refused, T: r.keep.lease, MayFence: all.MayFence, Earlier: all.Earlier}
	asks, wake := sus.poll.Step(now, keys)
	sus.wake = wake
	for _, ask := range asks {
		r.ask(sus, sus.poll, ask)
	}
	switch sus.poll.State() {
	case lease.PollAgreed:
		if all.MayFence {
			r.fence(sus, sus.poll.Config(), now)
		}
	case lease.PollAlive:
		// It renews with a majority. Look again later: it may be this node alone
		// that it cannot reach.
		sus.poll, sus.wake = nil, now+r.keep.lease/2
		if len(sus.asked) > 0 {
			r.endSuspicion(sus, wire.Errorf(wire.Code_LEASE_HELD,
				"node %s renews its lease: it is alive, and cannot be fenced; drain it, or stop it first", sus.row.GetName()))
		}
	}
}

// askTimeMin is the least time that a question of a poll has, however short leases are.
const askTimeMin = 500 * time.Millisecond

// ask puts one question of a poll.
func (r *run) ask(sus *suspect, poll *lease.Poll, ask lease.Request) {
	ctx, cancel := context.WithTimeout(r.ctx, max(r.keep.lease, askTimeMin))
	r.wg.Go(func() {
		defer cancel()
		got, err := r.cfg.Fencing.Ask(ctx, ask)
		if err != nil {
			return // the poll does without
		}
		r.post(func() {
			poll.Receive(r.cfg.Clock.Now(), ask, got)
			if sus.poll == poll {
				sus.wake = r.cfg.Clock.Now()
			}
		})
	})
}

// probe tries the suspect's port, for the second key.
func (r *run) probe(sus *suspect, now time.Duration) {
	if sus.probing || now < sus.probeAt || sus.gone || sus.refused {
		return
	}
	sus.probing = true
	ctx, cancel := context.WithTimeout(r.ctx, r.keep.lease)
	row, again := sus.row, r.keep.lease/probesPerLease
	r.wg.Go(func() {
		defer cancel()
		refused := r.cfg.Fencing.Refused(ctx, row)
		r.post(func() {
			sus.probing, sus.refused = false, refused
			sus.probeAt = r.cfg.Clock.Now() + again
			sus.wake = min(sus.wake, r.cfg.Clock.Now())
		})
	})
}

// fence commits what a majority of the voters of config has agreed to, or what needs no
// agreement.
func (r *run) fence(sus *suspect, config uint64, now time.Duration) {
	id, incarnation := sus.row.GetId(), sus.row.GetIncarnation()
	why := sus.why
	if sus.refused && !sus.ended {
		why += ", its port refuses connections: " + wire.ProcessEnded
	}
	if !sus.told { // it is tried until it is done
		level := slog.LevelWarn
		if r.stoppedInOrder(id) {
			level = slog.LevelInfo
		}
		r.cfg.Log.Log(r.ctx, level, "fencing a worker", "worker", id, "name", sus.row.GetName(),
			"incarnation", incarnation, "why", why, "suspected_for", now-sus.since)
	}
	sus.told = true
	r.cfg.times.promisesOut(id, incarnation)
	sus.fencing = true
	cmd := &wire.Command{Kind: &wire.Command_FenceWorker{FenceWorker: &wire.FenceWorker{
		Id: id, Incarnation: incarnation, Reason: why, VoterConfig: config,
	}}}
	r.proposeAll([]proposal{{cmd, func(res *wire.Result, err error) {
		sus.fencing = false
		sus.retry = r.cfg.Clock.Now() + r.cfg.ScanEvery
		switch {
		case err != nil:
			r.fault("cannot fence a worker yet", err)
		case res.GetCode() == wire.Code_LEASE_OTHER_CONFIG:
			sus.poll = nil // counted among voters who are no longer in force
		default: // it is fenced, or another incarnation is current
			r.keep.fences.Add(1)
			if res.GetCode() == wire.Code_OK && !res.GetDuplicate() {
				r.cfg.times.fenced(id, incarnation)
			}
			r.endSuspicion(sus, nil)
			r.scanSoon = true
			r.assignNow()
		}
	}}})
}

// stoppedInOrder reports whether a worker was drained and owns nothing, as after a
// planned stop.
func (r *run) stoppedInOrder(id string) (yes bool) {
	r.cfg.View(func(s *store.Store) {
		yes = s.Worker(id).GetState() == wire.WorkerState_WORKER_STATE_DRAINING && !s.Owns(id)
	})
	return yes
}

// Suspect has an incarnation taken for dead, whatever gossip says of its worker,
// because the worker has restarted, which gossip cannot tell from the former process.
// It holds for a few seconds, so the caller must repeat it.
func (d *Director) Suspect(worker string, incarnation uint64) {
	if r := d.cur.Load(); r != nil {
		r.post(func() {
			r.keep.claims[worker] = claim{incarnation, r.cfg.Clock.Now()}
			r.scanSoon = true
		})
	}
}

// Fence fences an incarnation of a worker that an operator declares lost, and returns
// once that has committed. The operator's declaration replaces that of gossip, not the
// promises: those must run out.
//
// Errors are *wire.Error: LEASE_HELD (it renews: it is alive), UNKNOWN_WORKER,
// STALE_INCARNATION, NOT_LEADER, DEADLINE_EXCEEDED.
func (d *Director) Fence(ctx context.Context, worker string, incarnation uint64) error {
	r := d.cur.Load()
	if r == nil {
		return notDirecting()
	}
	done := make(chan error, 1)
	if !r.post(func() { r.fenceAsked(worker, incarnation, func(err error) { done <- err }) }) {
		return notDirecting()
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "too few servers have agreed to the fence in time; it goes on while the node seems dead")
	}
}

// askedWhy is the reason of a fence that an operator asked for.
const askedWhy = "an operator declared it lost"

func (r *run) fenceAsked(worker string, incarnation uint64, tell func(error)) {
	var row *wire.WorkerRow
	r.cfg.View(func(s *store.Store) { row, r.keep.lease = s.Worker(worker), s.Lease() })
	switch {
	case row == nil:
		tell(wire.Errorf(wire.Code_UNKNOWN_WORKER, "there is no such worker"))
		return
	case row.GetIncarnation() != incarnation:
		tell(wire.Errorf(wire.Code_STALE_INCARNATION, "it has registered again since"))
		return
	case row.GetState() == wire.WorkerState_WORKER_STATE_FENCED:
		tell(nil)
		return
	}
	now := r.cfg.Clock.Now()
	sus := r.keep.suspects[worker]
	if sus == nil {
		r.cfg.times.suspected(worker, incarnation, askedWhy)
		sus = &suspect{row: row, since: now}
		r.keep.suspects[worker] = sus
	}
	sus.why, sus.gone, sus.wake = askedWhy, true, now
	sus.asked = append(sus.asked, tell)
}

// suspected are the suspects, and why.
func (r *run) suspected() map[string]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := make(map[string]string, len(r.keep.suspects))
	for id, sus := range r.keep.suspects {
		out[id] = sus.why
	}
	return out
}
