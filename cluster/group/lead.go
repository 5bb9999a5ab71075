package group

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/internal/transport"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// Term is one period in which this node leads, between two of Raft's leadership
// notifications.
type Term struct {
	ctx    context.Context
	cancel context.CancelFunc
	done   chan struct{} // closed when all the term's goroutines have ended
	wg     sync.WaitGroup

	// elected is the Raft term when this node learned of its election. It serves only for the log.
	elected uint64
	// baseUS is this node's estimate of log time, in microseconds, when it became leader, and start is its monotonic
	// clock at that moment. During the term, log time is baseUS plus the time elapsed since start (S4). No wall clock
	// is involved, so a leader with a wrong date expires nothing early. Both fields are set before ready, and never
	// change afterwards.
	baseUS uint64
	start  time.Duration
	// term is the Raft term. It is set before ready, and is constant from then
	// on.
	term uint64
	// ready is true while the leader accepts proposals and reads: from the end of becomeLeader's preparations, except
	// after StopServing. serving is the context of the leader's tasks, and stopServing ends it. All three are guarded by
	// leadership.mu.
	ready       bool
	serving     context.Context
	stopServing context.CancelFunc

	lease   leaderLease
	senders senders

	// trapped is when Raft first refused this term's initial barrier with the claim that a leadership transfer is in
	// progress, or 0. If the refusals go on for too long, checkStuckTransfer stops the node.
	trapped time.Duration
	offers  sync.Mutex
	// offered maps the id of each server to which a leadership transfer has failed in this term to the leader's last
	// log index at that time. The server is not tried again until its log has reached that index. It is guarded by
	// offers.
	offered map[string]uint64
	// successor is the id of the server to which the leadership is being handed, or empty. It is guarded by leadership.mu.
	successor string
}

// leadership tracks whether this node leads, and holds the functions that WhileLeader has registered. watchLeadership
// updates it from Raft's notifications, and must never block for long, because Raft's main loop waits until each
// notification is read.
type leadership struct {
	mu sync.Mutex
	// now is the current period of leadership, or nil if this node does not lead.
	now *Term
	// last is closed when all goroutines of this node's most recent period of leadership have ended. The next period
	// waits for it. It is nil if this node has never led.
	last chan struct{}
	fns  []func(context.Context)
}

// watchLeadership reads Raft's notifications that this node has gained (true) or lost (false) the leadership, and
// begins or ends a Term for each, until ctx ends.
func (g *Group) watchLeadership(ctx context.Context, notices <-chan bool) {
	for {
		select {
		case leads := <-notices:
			if r := g.stopLeading(); r != nil {
				g.logLoss(r)
			}
			if leads {
				g.startLeading(ctx)
			}
			g.updateProposalRoute()
		case <-ctx.Done():
			g.stopLeading()
			return
		}
	}
}

func (g *Group) startLeading(ctx context.Context) {
	r := &Term{done: make(chan struct{}), elected: g.raft.CurrentTerm()}
	r.ctx, r.cancel = context.WithCancel(ctx)
	g.lead.mu.Lock()
	before := g.lead.last
	g.lead.now, g.lead.last = r, r.done
	g.lead.mu.Unlock()
	g.wg.Go(func() {
		defer close(r.done)
		defer r.wg.Wait()
		if before != nil {
			<-before // the goroutines of two terms never overlap
		}
		g.becomeLeader(r)
	})
}

// recordSuccessor records that the leadership r is being handed to the server with the given id. The empty id takes that back.
func (l *leadership) recordSuccessor(r *Term, id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r.successor = id
}

// logLoss logs why the leadership r has just ended.
func (g *Group) logLoss(r *Term) {
	g.lead.mu.Lock()
	successor := r.successor
	g.lead.mu.Unlock()
	level, why := slog.LevelWarn, ""
	switch self, err := g.Server(g.cfg.ID); {
	case successor != "":
		level, why = slog.LevelInfo, "it has handed the leadership to "+successor
	case err != nil || !self.Voter:
		level, why = slog.LevelInfo, "it is no voter any more"
	case g.disk.hasHungLately():
		why = "its disk has hung"
	case g.raft.CurrentTerm() > r.elected:
		why = "another voter has stood for election, because it found this node silent or late"
	default:
		why = fmt.Sprintf("no majority has responded for %v, or this process has not run", g.raftTimings().Lease)
	}
	g.cfg.Log.Log(g.ctx, level, "no longer leading", "term", r.elected, "why", why)
}

// stopLeading ends the present leadership, and returns it, or nil.
func (g *Group) stopLeading() *Term {
	g.lead.mu.Lock()
	r := g.lead.now
	g.lead.now = nil
	g.lead.mu.Unlock()
	if r != nil {
		r.cancel()
	}
	return r
}

// becomeLeader prepares this node to lead after it has won an election. It waits until every earlier entry is applied,
// sets the term's log time, runs Config.OnElected, and waits until the read lease of any former leader has ended. Then
// it serves until the leadership ends.
func (g *Group) becomeLeader(r *Term) {
	prepare := func() error {
		return g.cfg.OnElected(r, func(cmds []*wire.Command) ([]*wire.Result, error) { return g.commitEntry(r, cmds) })
	}
	err := g.retryUntilDone(r.ctx, "become leader", func() error {
		r.term = g.raft.CurrentTerm()
		if err := g.raft.Barrier(0).Error(); err != nil {
			return g.checkStuckTransfer(r, err)
		}
		if g.raft.CurrentTerm() != r.term {
			return ErrNotLeader("") // the barrier may belong to another term
		}
		_, r.baseUS = g.logTime.estimate()
		r.start = g.cfg.Clock.Now()
		return prepare()
	})
	if err != nil || g.awaitFormerLeaderLease(r) != nil {
		return
	}
	for err == nil {
		g.serve(r)
		err = g.retryUntilDone(r.ctx, "serve again", prepare)
	}
}

// serve marks r as ready, and runs the functions that WhileLeader has registered. It returns when they have ended, after
// the end of the leadership or after StopServing.
func (g *Group) serve(r *Term) {
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	g.lead.mu.Lock()
	if g.lead.now != r {
		g.lead.mu.Unlock()
		return
	}
	r.ready, r.serving, r.stopServing = true, ctx, cancel
	for _, fn := range g.lead.fns {
		r.startLeaderTask(fn)
	}
	g.lead.mu.Unlock()
	g.cfg.Log.Info("leading", "term", r.term)
	g.updateProposalRoute()
	<-ctx.Done()
	r.wg.Wait()
}

// StopServing makes the leader of r behave as if it had just been elected: its tasks end, and it accepts no proposals and
// no reads until Config.OnElected has returned again. It stays Raft's leader.
func (g *Group) StopServing(r *Term) {
	g.lead.mu.Lock()
	r.ready = false
	stop := r.stopServing
	g.lead.mu.Unlock()
	g.updateProposalRoute()
	stop()
}

// startLeaderTask starts a function of WhileLeader. leadership.mu is held.
func (r *Term) startLeaderTask(fn func(context.Context)) {
	ctx := r.serving
	r.wg.Go(func() { fn(ctx) })
}

// WhileLeader runs fn each time this node becomes leader, and at once if it
// leads now. fn's ctx ends with the leadership, or by StopServing; fn must then return. When fn
// starts, every entry of earlier leaders is applied here and log time is set.
func (g *Group) WhileLeader(fn func(ctx context.Context)) {
	g.lead.mu.Lock()
	defer g.lead.mu.Unlock()
	g.lead.fns = append(g.lead.fns, fn)
	if r := g.lead.now; r != nil && r.ready && r.ctx.Err() == nil {
		r.startLeaderTask(fn)
	}
}

// Context returns a context that ends with the leadership.
func (r *Term) Context() context.Context { return r.ctx }

// LogTimeUS returns the log time, in microseconds, that the leader would stamp on an entry now.
func (r *Term) LogTimeUS(clock env.Clock) uint64 {
	return r.baseUS + uint64(max(clock.Now()-r.start, 0).Microseconds())
}

// LeaderTerm returns this node's current period of leadership. It returns nil if this node does not lead, or was just
// elected and does not accept proposals yet.
func (g *Group) LeaderTerm() *Term {
	g.lead.mu.Lock()
	defer g.lead.mu.Unlock()
	if r := g.lead.now; r != nil && r.ready {
		return r
	}
	return nil
}

// commitBatch appends a batch to this leader's log as one entry, and returns the results of its commands once they are
// applied. It appends nothing, and fails, if this node no longer leads in the term in which the batch was taken from
// the queue (NOT_LEADER), or if the disk lacks the free space (transport.ErrNoSpace).
func (g *Group) commitBatch(b *batch) ([]*wire.Result, error) {
	r := g.LeaderTerm()
	if r == nil || r.term != b.term {
		return nil, ErrNotLeader("")
	}
	if !g.cfg.DiskSpace.FitsEntries(uint64(b.bytes)) {
		return nil, transport.ErrNoSpace // the proposer tries again
	}
	cmds := b.commandList()
	g.cfg.Screen(cmds)
	return g.commitEntry(r, cmds)
}

// commitEntry appends the commands to the log as one entry and returns the results
// of applying them here. After NOT_LEADER, BAD_REQUEST, FRAME_TOO_LARGE or UPGRADE_NOT_FINAL
// nothing was proposed. After any other error the outcome is unknown: the entry
// may commit later.
func (g *Group) commitEntry(r *Term, cmds []*wire.Command) ([]*wire.Result, error) {
	if err := g.cfg.CheckLevel(cmds); err != nil {
		return nil, err
	}
	data, err := g.fsm.Encode(&wire.Entry{
		TimeUs:   r.LogTimeUS(g.cfg.Clock),
		WallUs:   g.cfg.Clock.Wall().UnixMicro(),
		Commands: cmds,
	})
	if err != nil {
		return nil, err
	}
	g.awaitedEntries.Add(1)
	defer g.awaitedEntries.Add(-1)
	future := g.raft.ApplyLog(entryForTerm(data, r.term), 0)
	if err := future.Error(); err != nil {
		return nil, err
	}
	// The response is the FSM's return value, which may be an error.
	switch resp := future.Response().(type) {
	case []*wire.Result:
		return resp, nil
	case error:
		return nil, resp
	}
	return nil, wire.Errorf(wire.Code_INTERNAL, "the state machine returned no results")
}

// retryUntilDone repeats fn, with a growing pause, until it succeeds or ctx ends.
func (g *Group) retryUntilDone(ctx context.Context, what string, fn func() error) error {
	pause := env.Backoff{Min: retryMin, Max: retryMax}
	for {
		err := ctx.Err()
		if err != nil {
			return err
		}
		if err = fn(); err == nil {
			return nil
		}
		if errors.Is(err, raft.ErrRaftShutdown) {
			return err
		}
		g.cfg.Log.Debug("trying again", "what", what, "err", err)
		if err := env.Sleep(ctx, g.cfg.Clock, pause.Next()); err != nil {
			return err
		}
	}
}
