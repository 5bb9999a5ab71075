package group

import (
	"context"
	"math/rand/v2"
	"runtime"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/env/gopool"
	"github.com/baton-cluster/baton/internal/measure/histogram"
	"github.com/baton-cluster/baton/internal/wire"
)

// route is where the proposer sends batches: to this node's own log, to another node that leads, or nowhere while there
// is no leader. When the leader changes, the proposer replaces the route and cancels the old route's ctx. That ends all
// forwarded calls that still wait for the former leader.
type route struct {
	// term is the Raft term in which this node leads, or 0 if this node is not a leader that is ready for proposals.
	term uint64
	// addr is the leader's management address if another node leads, and otherwise empty.
	addr   string
	ctx    context.Context
	cancel context.CancelFunc
}

func (r *route) isLocal() bool        { return r.term != 0 }
func (r *route) hasDestination() bool { return r.isLocal() || r.addr != "" }

// proposer batches this node's proposals and gets them committed. It takes batches from its queue, with a limited
// number in flight. It appends each batch to the log if this node leads, and otherwise forwards the batch to the
// leader. It retries a batch until the outcome is known.
type proposer struct {
	// id is a random number that is sent with each forwarded batch, so that the leader can tell which batches come from
	// the same process.
	id         uint64
	classifier Commands
	clock      env.Clock
	// call is the timeout for forwarding one batch to the leader.
	call time.Duration
	// batches is how many batches may be in flight to this node's own log.
	batches int
	// apply puts a batch into the log (this node leads) and returns its results.
	apply func(b *batch) ([]*wire.Result, error)
	// forward sends a batch to the leader.
	forward func(ctx context.Context, addr string, b *batch) ([]*wire.Result, error)
	// retry is called before a batch is sent again, to refresh the route.
	retry func()
	// expedite makes the transport send entries to all followers without delay.
	expedite func()

	mu       sync.Mutex
	queue    queue
	route    *route
	inflight int
	// bulkInFlight is the number of batches in flight that consist of large commands (see batch.bulk).
	bulkInFlight int
	// round is a counter that is sent with each forwarded batch. It is raised when a batch fails, before the batch is
	// sent again. The leader refuses batches of a lower round than it has seen, so a delayed first copy cannot be
	// applied after the retry; see forward.go.
	round uint64
	// gathering is true from when startBatch starts a goroutine for a batch until that goroutine has taken its commands
	// from the queue. No other batch is started meanwhile.
	gathering bool
	// recent is a decaying maximum of the number of commands per batch: a larger batch raises it at once, and each
	// smaller batch lowers it by up to an eighth. startBatch uses it to decide whether a concurrent batch is
	// worthwhile.
	recent int
	// pause is the current backoff before a failed batch is retried. A success or a new route resets it to 0.
	pause time.Duration
	// paused is the timer of the backoff in progress, or nil. No batch is started while it is set.
	paused     env.Timer
	batchDelay batchDelay
	// batchDelayTimer calls startBatch when the batch delay ends. It is nil unless it is pending.
	batchDelayTimer env.Timer
	closed          bool
	// jobs runs the goroutines that send batches and call the proposals' callbacks.
	jobs   gopool.Pool
	timers sync.WaitGroup

	times histogram.Shared[time.Duration] // latencies of this node's completed proposals
	// batchSizes is a histogram of the number of commands in each entry that this node has appended as leader.
	batchSizes histogram.Shared[int]
}

func newProposer(clock env.Clock, t Timings, classifier Commands) *proposer {
	p := &proposer{id: rand.Uint64(), clock: clock, classifier: classifier, call: t.Forward, batches: t.Batches, expedite: func() {}}
	p.route = newRoute(0, "")
	p.batchDelay = newBatchDelay(clock.Now())
	return p
}

func newRoute(term uint64, addr string) *route {
	r := &route{term: term, addr: addr}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

// ErrClosing returns SHUTTING_DOWN. A proposal that fails with it may still take effect.
func ErrClosing() *wire.Error {
	return wire.Errorf(wire.Code_SHUTTING_DOWN, "this node is closing; the command may still take effect")
}

// ErrNotLeader returns NOT_LEADER with the leader's address, which may be empty.
func ErrNotLeader(leader string) *wire.Error {
	return &wire.Error{Code: wire.Code_NOT_LEADER, Message: "this node is not the leader", Leader: leader}
}

// propose queues cmds as one proposal. The callback done is called exactly once, with the results or an error, and
// never from within propose. forwardedTo is 0 for this node's own proposals. For a proposal that a follower has
// forwarded, it is the term in which the follower expects this node to lead; in any other term the proposal fails with
// NOT_LEADER.
func (p *proposer) propose(cmds []*wire.Command, done func([]*wire.Result, error), forwardedTo uint64) {
	if err := p.enqueueProposal(cmds, done, forwardedTo); err != nil {
		p.refuse(done, err)
	}
}

// refuse passes err to done on another goroutine, because the caller may hold a lock that done needs.
func (p *proposer) refuse(done func([]*wire.Result, error), err error) {
	tell := func() { done(nil, err) }
	if !p.jobs.Go(tell) {
		go tell() // the proposer has stopped, so Close does not wait for this goroutine
	}
}

func (p *proposer) enqueueProposal(cmds []*wire.Command, done func([]*wire.Result, error), forwardedTo uint64) error {
	g, err := newProposal(p.classifier, cmds, done)
	if err != nil {
		return err
	}
	g.forwarded, g.since = forwardedTo != 0, p.clock.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return ErrClosing()
	}
	if g.forwarded && p.route.term != forwardedTo {
		return ErrNotLeader(p.route.addr)
	}
	if err := p.queue.add(g); err != nil {
		return err
	}
	for _, c := range cmds {
		if session := p.classifier.WrittenSession(c); session != "" {
			p.batchDelay.noteWrite(session, g.since)
		}
	}
	p.startBatch()
	return nil
}

// startBatch starts a goroutine that sends the next batch, if commands are queued, a leader is known, no backoff is in
// progress, and the limit of batches in flight is not reached. The caller holds p.mu.
//
// On the leader each batch costs a disk sync. So while a batch is in flight, a second batch starts only if the queue
// holds at least half as many commands as recent batches had, or enough bytes to fill an entry. Otherwise the first few
// commands to arrive would get an entry of their own, and all later commands would wait for its sync.
func (p *proposer) startBatch() {
	if p.closed || p.paused != nil || !p.route.hasDestination() || p.gathering || p.inflight >= p.maxInFlight() ||
		!p.queue.hasBatch(p.maySendBulk()) {
		return
	}
	if p.inflight > 0 && p.route.isLocal() && p.queue.waiting < p.recent/2 && p.queue.waitingBytes < wire.EntryBytesMax {
		return
	}
	if p.holdForBatchDelay() {
		return
	}
	p.inflight++
	p.gathering = true
	r := p.route
	p.jobs.Go(func() { p.sendBatch(r) })
}

// holdForBatchDelay reports whether the next batch must wait for the batch delay, and then makes sure that a timer starts it. Only
// the leader waits, so that no write waits twice. The caller holds p.mu.
//
// A batch may start before the timer fires, such as for a command that must not wait, or for a new leader. The timer
// is then harmless, because startBatch decides anew.
func (p *proposer) holdForBatchDelay() bool {
	if !p.route.isLocal() || !p.queue.mayWaitForBatchDelay() {
		return false
	}
	delay := p.batchDelay.delayEntry(p.clock.Now())
	if delay > 0 && p.batchDelayTimer == nil {
		p.timers.Add(1)
		p.batchDelayTimer = p.clock.AfterFunc(delay, func() {
			defer p.timers.Done()
			p.mu.Lock()
			defer p.mu.Unlock()
			p.batchDelayTimer = nil
			p.startBatch()
		})
	}
	return delay > 0
}

// maySendBulk reports whether another bulk batch (a batch of large commands) may be sent now. A follower may have
// several batches in flight, but only as many bulk batches as the leader appends at once. Its small commands thus need
// not wait behind large commands, either for a free slot or on the connection. The caller holds p.mu.
func (p *proposer) maySendBulk() bool { return p.bulkInFlight < p.batches }

// maxInFlight returns how many batches may be in flight. The caller holds the lock.
func (p *proposer) maxInFlight() int {
	if p.route.isLocal() {
		return p.batches
	}
	return forwardsMax
}

// gatherBatch takes the next batch from the queue. It returns nil if there is nothing to send, or if r is no longer the
// current route.
//
// Before it takes the batch, gatherBatch yields the processor for as long as the queue keeps growing, typically for
// microseconds. Clients that were answered together send their next requests together, and the first of these requests
// would otherwise get an entry of its own.
func (p *proposer) gatherBatch(r *route) *batch {
	for had := 0; ; {
		runtime.Gosched()
		p.mu.Lock()
		waiting := p.queue.waiting
		if waiting <= had || waiting >= wire.EntryCommandsMax || p.queue.waitingBytes >= wire.EntryBytesMax {
			break
		}
		p.mu.Unlock()
		had = waiting
	}
	defer p.mu.Unlock()
	p.gathering = false
	if p.closed || p.paused != nil || p.route != r || !p.queue.hasBatch(p.maySendBulk()) {
		p.inflight--
		p.startBatch()
		return nil
	}
	b := p.queue.takeBatch(p.maySendBulk())
	if b.bulk {
		p.bulkInFlight++
	}
	b.term, b.round = r.term, p.round
	p.batchDelay.noteEntry(b.arrivalGap(), p.clock.Now())
	p.recent = max(b.commands, p.recent-p.recent/8)
	p.startBatch()
	return b
}

// sendBatch sends one batch, and then delivers its results or puts it back into the
// queue.
func (p *proposer) sendBatch(r *route) {
	b := p.gatherBatch(r)
	if b == nil {
		return
	}
	// Commit the batch, in this node's log or through the leader.
	var results []*wire.Result
	var err error
	if r.isLocal() {
		results, err = p.apply(b)
	} else {
		ctx, cancel := context.WithTimeout(r.ctx, p.call)
		results, err = p.forward(ctx, r.addr, b)
		cancel()
	}
	if err == nil && len(results) != b.commands {
		err = wire.Errorf(wire.Code_INTERNAL, "%d commands returned %d results", b.commands, len(results))
	}
	awaited := err == nil && r.isLocal() && b.followersAwait(p.classifier)
	if awaited {
		p.expedite()
	}
	p.mu.Lock()
	p.batchDelay.noteEntryEnd(p.clock.Now())
	answered, failed, verdict := p.finishBatch(r, b, results, err)
	var left []*proposal
	if p.closed {
		left = p.queue.takeAll()
	}
	p.mu.Unlock()
	// Run the callbacks without the lock, because they may propose again.
	for _, g := range answered {
		if !g.forwarded {
			p.times.Record(p.clock.Now() - g.since)
		}
	}
	// Release the batch's slot only after the callbacks have run, so that the
	// commands they propose share an entry.
	completeProposals(answered, nil)
	completeProposals(failed, verdict)
	completeProposals(left, ErrClosing())
	p.mu.Lock()
	p.inflight--
	if b.bulk {
		p.bulkInFlight--
	}
	if awaited && p.queue.empty() {
		p.queueNoop()
	}
	p.startBatch()
	p.mu.Unlock()
}

// finishBatch updates the queue after the batch b, sent on the route r, has returned results or err. Commands that must
// be retried go back into the queue. finishBatch returns the proposals whose callbacks the caller must run: the
// proposals in answered have all their results, and the proposals in failed get the error verdict. The caller holds
// p.mu.
func (p *proposer) finishBatch(r *route, b *batch, results []*wire.Result, err error) (answered, failed []*proposal, verdict error) {
	verdict = err
	if err != nil {
		p.round = max(p.round, b.round+1)
	}
	switch {
	case err == nil:
		p.pause = 0
		answered = p.queue.distributeResults(b, results)
		if r.isLocal() {
			p.batchSizes.Record(b.commands)
		}
		if r.isLocal() && p.route != r { // the rest of a forwarded proposal must not outlast its term
			failed, verdict = p.queue.takeForwarded(), ErrNotLeader(p.route.addr)
		}
	case wire.CodeOf(err) == wire.Code_REPLY_TOO_LARGE && b.commands > 1:
		p.queue.requeueInHalves(b)
	case isPermanentError(err):
		failed = p.queue.handleRefusedBatch(b)
	default: // the outcome is unknown
		failed, verdict = p.queue.requeue(b), ErrNotLeader(p.route.addr)
		if p.route == r && !p.closed {
			p.backOff()
		}
	}
	return answered, failed, verdict
}

// publishCommit makes the leader tell the followers its commit index now, instead of after Raft's commit timeout. The
// index travels with the next entry, so publishCommit proposes a no-op if nothing is queued.
func (p *proposer) publishCommit() {
	p.expedite()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.route.isLocal() && p.queue.empty() {
		p.queueNoop()
		p.startBatch()
	}
}

// queueNoop queues a no-op, whose entry carries the commit index to the followers without
// waiting for Raft's commit timeout. The caller holds the lock.
func (p *proposer) queueNoop() {
	g, err := newProposal(p.classifier, []*wire.Command{p.classifier.Noop()}, func([]*wire.Result, error) {})
	if err == nil && !p.closed {
		g.since = p.clock.Now()
		_ = p.queue.add(g) // an empty queue never refuses
	}
}

// isPermanentError reports whether a retry would fail too: the leader cannot read the
// commands, must not append them, or cannot send the result of a single command.
func isPermanentError(err error) bool {
	switch wire.CodeOf(err) {
	case wire.Code_BAD_REQUEST, wire.Code_FRAME_TOO_LARGE, wire.Code_REPLY_TOO_LARGE, wire.Code_UPGRADE_NOT_FINAL:
		return true
	}
	return false
}

// backOff keeps batches from being started for a pause that doubles with each consecutive failure, from retryMin to
// retryMax. It does not block: a timer refreshes the route and starts the next batch. The caller holds p.mu.
func (p *proposer) backOff() {
	if p.paused != nil {
		return
	}
	p.pause = min(max(2*p.pause, retryMin), retryMax)
	p.timers.Add(1)
	p.paused = p.clock.AfterFunc(p.pause, func() {
		defer p.timers.Done()
		p.mu.Lock()
		p.paused = nil
		closed := p.closed
		p.mu.Unlock()
		if closed {
			return
		}
		p.retry()
		p.mu.Lock()
		p.startBatch()
		p.mu.Unlock()
	})
}

// updateRoute asks find where batches are sent: to this node's own log if term is not 0, otherwise to the leader at addr,
// or nowhere if addr is empty. If the route differs from the current route, the calls to the former leader are cancelled,
// and the queued proposals that followers had forwarded fail with NOT_LEADER.
//
// find runs with p.mu held. Otherwise a slow caller could replace a new route with an empty one, which would stay until
// the next election (P11).
func (p *proposer) updateRoute(find func() (term uint64, addr string)) {
	p.mu.Lock()
	term, addr := find()
	if p.closed || (p.route.term == term && p.route.addr == addr) {
		p.mu.Unlock()
		return
	}
	p.route.cancel()
	p.route = newRoute(term, addr)
	p.pause = 0
	if p.paused != nil && p.paused.Stop() {
		p.timers.Done()
		p.paused = nil
	}
	told := p.queue.takeForwarded()
	p.startBatch()
	p.mu.Unlock()
	completeProposals(told, ErrNotLeader(addr))
}

// currentRoute returns the current route.
func (p *proposer) currentRoute() *route {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.route
}

// stop refuses further proposals, cancels the calls to the leader, and fails every queued proposal with SHUTTING_DOWN.
// It does not wait for the batches that are already in this node's log; proposer.wait does.
func (p *proposer) stop() {
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return
	}
	p.closed = true
	p.route.cancel()
	if p.paused != nil && p.paused.Stop() {
		p.timers.Done()
		p.paused = nil
	}
	if p.batchDelayTimer != nil && p.batchDelayTimer.Stop() {
		p.timers.Done()
		p.batchDelayTimer = nil
	}
	told := p.queue.takeAll()
	p.mu.Unlock()
	completeProposals(told, ErrClosing())
}

func (p *proposer) wait() {
	p.timers.Wait()
	p.jobs.Wait()
}

// completeProposals calls the callback of each proposal: with err if err is not nil, and otherwise with the proposal's
// results.
func completeProposals(proposals []*proposal, err error) {
	for _, g := range proposals {
		if err != nil {
			g.done(nil, err)
		} else {
			g.done(g.results, nil)
		}
	}
}
