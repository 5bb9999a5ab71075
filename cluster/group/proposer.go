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

// route is the current destination of batches. A change of route cancels the
// previous route's ctx, and with it all forwarded calls that may be waiting for
// a lost leader.
type route struct {
	term   uint64 // in which this node leads, once its log time is set; otherwise 0
	addr   string // management address of the leader, if that is another node
	ctx    context.Context
	cancel context.CancelFunc
}

func (r *route) isLocal() bool        { return r.term != 0 }
func (r *route) hasDestination() bool { return r.isLocal() || r.addr != "" }

// proposer takes batches from the queue, up to a limit in flight. It sends each
// to the log or to the leader, and retries it until its outcome is known.
type proposer struct {
	id         uint64 // random; it names this process to the leader
	classifier Commands
	clock      env.Clock
	call       time.Duration // the timeout of one forwarded batch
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
	// bulkInFlight counts the bulk batches among them.
	bulkInFlight int
	// round rises before a batch is sent again; see forward.go.
	round uint64
	// gathering is set while a batch has been started but not yet taken from the
	// queue.
	gathering bool
	// recent estimates the size of recent batches, in commands. It rises at once
	// and decays slowly.
	recent int
	pause  time.Duration // before the next attempt; 0 after a success
	paused env.Timer     // nil: not pausing
	closed bool
	jobs   gopool.Pool // batches in progress
	timers sync.WaitGroup

	times      histogram.Shared[time.Duration] // latencies of this node's completed proposals
	batchSizes histogram.Shared[int]           // commands per entry that this node appended
}

func newProposer(clock env.Clock, t Timings, classifier Commands) *proposer {
	p := &proposer{id: rand.Uint64(), clock: clock, classifier: classifier, call: t.Forward, batches: t.Batches, expedite: func() {}}
	p.route = newRoute(0, "")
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

// propose queues a proposal. done is called once, never from within propose. forwardedTo is the term
// for which another node has sent the proposal, or 0.
func (p *proposer) propose(cmds []*wire.Command, done func([]*wire.Result, error), forwardedTo uint64) {
	if err := p.enqueueProposal(cmds, done, forwardedTo); err != nil {
		tell := func() { done(nil, err) }
		if !p.jobs.Go(tell) {
			go tell() // the proposer has stopped, so Close does not wait for this goroutine
		}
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
	p.startBatch()
	return nil
}

// startBatch starts a batch if the limits allow it. The caller holds the lock.
//
// A batch that runs concurrently with another must be worth its own sync: at
// least half the recent batch size. Otherwise the first few commands after a
// batch would get their own entry, and all others would wait for it. Commands
// are held back for at most one batch.
func (p *proposer) startBatch() {
	if p.closed || p.paused != nil || !p.route.hasDestination() || p.gathering || p.inflight >= p.maxInFlight() ||
		!p.queue.hasBatch(p.maySendBulk()) {
		return
	}
	if p.inflight > 0 && p.route.isLocal() && p.queue.waiting < p.recent/2 && p.queue.waitingBytes < wire.EntryBytesMax {
		return
	}
	p.inflight++
	p.gathering = true
	r := p.route
	p.jobs.Go(func() { p.sendBatch(r) })
}

// maySendBulk reports whether another bulk batch may be in flight. A follower forwards no more than the leader appends at
// once, so that its light batches find a free slot, and a connection that is not busy. The caller holds the lock.
func (p *proposer) maySendBulk() bool { return p.bulkInFlight < p.batches }

// maxInFlight returns how many batches may be in flight. The caller holds the lock.
func (p *proposer) maxInFlight() int {
	if p.route.isLocal() {
		return p.batches
	}
	return forwardsMax
}

// gatherBatch takes the next batch for r from the queue, after letting runnable
// goroutines propose. Clients that were answered together send their next
// requests together, and the first request would otherwise get its own entry.
// So gather yields while the queue grows, typically for microseconds. It
// returns nil if there is nothing to send on r.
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
	answered, failed, verdict := p.finishBatch(r, b, results, err)
	var left []*proposal
	if p.closed {
		left = p.queue.takeAll()
	}
	p.mu.Unlock()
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

// finishBatch records the outcome of a batch that was sent on r. It returns the proposals that have all their
// results, and those that fail with verdict. The caller holds the lock.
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
	default:
		failed, verdict = p.queue.requeue(b), ErrNotLeader(p.route.addr)
		if p.route == r && !p.closed {
			p.backOff()
		}
	}
	return answered, failed, verdict
}

// publishCommit lets the followers learn the commit index at once.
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
// commands, or cannot send the result of a single command.
func isPermanentError(err error) bool {
	switch wire.CodeOf(err) {
	case wire.Code_BAD_REQUEST, wire.Code_FRAME_TOO_LARGE, wire.Code_REPLY_TOO_LARGE:
		return true
	}
	return false
}

// backOff pauses before the next attempt. The caller holds the lock.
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

// setRoute changes the destination of batches. Queued proposals of other nodes fail with NOT_LEADER.
func (p *proposer) setRoute(term uint64, addr string) {
	p.mu.Lock()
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

// stop refuses further proposals, cancels the forwarded calls and fails every
// queued proposal. Batches that are in the log finish by themselves; see wait.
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
	told := p.queue.takeAll()
	p.mu.Unlock()
	completeProposals(told, ErrClosing())
}

func (p *proposer) wait() {
	p.timers.Wait()
	p.jobs.Wait()
}

// completeProposals calls each proposal's done: with its results, or with err.
func completeProposals(proposals []*proposal, err error) {
	for _, g := range proposals {
		if err != nil {
			g.done(nil, err)
		} else {
			g.done(g.results, nil)
		}
	}
}
