package group

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/raft/transport"
	"github.com/baton-cluster/baton/internal/wire"
)

// Term is one period in which this node leads, between two of Raft's leadership
// notifications.
type Term struct {
	ctx    context.Context
	cancel context.CancelFunc
	done   chan struct{} // closed when all the term's goroutines have ended
	wg     sync.WaitGroup

	// Log time (S4) is this node's estimate at the start of the term, plus the
	// time elapsed since on its monotonic clock. It is never a date, so a leader
	// with a wrong clock expires nothing early. An election costs hardly any log
	// time, and during a long time without a leader log time stops (see
	// logClock). These fields are set before ready, and are constant from then
	// on.
	baseUS uint64
	start  time.Duration
	// term is the Raft term. It is set before ready, and is constant from then
	// on.
	term  uint64
	ready bool // guarded by leadership.mu

	lease   leaderLease
	senders senders

	trapped time.Duration // since when Raft has refused the term's first entry, or 0; see checkStuckTransfer
	offers  sync.Mutex
	offered map[string]uint64 // guarded by offers; see recordFailedTransfer
}

// leadership follows Raft's leadership notifications. It must read each at once, because
// Raft's main loop waits for the reader.
type leadership struct {
	mu   sync.Mutex
	now  *Term         // nil: not leading
	last chan struct{} // closed when the previous term has ended
	fns  []func(context.Context)
}

// watchLeadership reads raft's notices until ctx ends.
func (g *Group) watchLeadership(ctx context.Context, notices <-chan bool) {
	for {
		select {
		case leads := <-notices:
			g.stopLeading()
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
	r := &Term{done: make(chan struct{})}
	r.ctx, r.cancel = context.WithCancel(ctx)
	g.lead.mu.Lock()
	before := g.lead.last
	g.lead.now, g.lead.last = r, r.done
	g.lead.mu.Unlock()
	g.wg.Add(1)
	go func() {
		defer g.wg.Done()
		defer close(r.done)
		defer r.wg.Wait()
		if before != nil {
			<-before // the goroutines of two terms never overlap
		}
		g.becomeLeader(r)
	}()
}

func (g *Group) stopLeading() {
	g.lead.mu.Lock()
	r := g.lead.now
	g.lead.now = nil
	g.lead.mu.Unlock()
	if r != nil {
		r.cancel()
	}
}

// becomeLeader prepares a new leader: every earlier entry is applied, log time is set,
// OnElected has succeeded, and the leader leases of former leaders have ended. Then it starts
// the functions of WhileLeader.
func (g *Group) becomeLeader(r *Term) {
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
		return g.cfg.OnElected(r, func(cmds []*wire.Command) ([]*wire.Result, error) { return g.commitEntry(r, cmds) })
	})
	if err != nil || g.awaitFormerLeaderLease(r) != nil {
		return
	}
	g.lead.mu.Lock()
	if g.lead.now != r {
		g.lead.mu.Unlock()
		return
	}
	r.ready = true
	for _, fn := range g.lead.fns {
		r.startLeaderTask(fn)
	}
	g.lead.mu.Unlock()
	g.cfg.Log.Info("leading", "term", g.raft.CurrentTerm())
	g.updateProposalRoute()
	<-r.ctx.Done()
}

func (r *Term) startLeaderTask(fn func(context.Context)) {
	r.wg.Add(1)
	go func() {
		defer r.wg.Done()
		fn(r.ctx)
	}()
}

// WhileLeader runs fn each time this node becomes leader, and at once if it
// leads now. fn's ctx ends with the leadership; fn must then return. When fn
// starts, every entry of earlier leaders is applied here and log time is set.
func (g *Group) WhileLeader(fn func(ctx context.Context)) {
	g.lead.mu.Lock()
	defer g.lead.mu.Unlock()
	g.lead.fns = append(g.lead.fns, fn)
	if r := g.lead.now; r != nil && r.ready && r.ctx.Err() == nil {
		r.startLeaderTask(fn)
	}
}

// LogTimeUS returns the current log time in this term.
func (r *Term) LogTimeUS(clock env.Clock) uint64 {
	return r.baseUS + uint64(max(clock.Now()-r.start, 0).Microseconds())
}

// LeaderTerm returns the term if it is ready, else nil.
func (g *Group) LeaderTerm() *Term {
	g.lead.mu.Lock()
	defer g.lead.mu.Unlock()
	if r := g.lead.now; r != nil && r.ready {
		return r
	}
	return nil
}

// commitBatch is commitEntry for a batch of the proposer.
func (g *Group) commitBatch(b *batch) ([]*wire.Result, error) {
	r := g.LeaderTerm()
	if r == nil || r.term != b.term {
		return nil, ErrNotLeader("")
	}
	if !g.cfg.Room.FitsEntries(uint64(b.bytes)) {
		return nil, transport.ErrNoRoom // the proposer tries again
	}
	cmds := b.commandList()
	g.cfg.Screen(cmds)
	return g.commitEntry(r, cmds)
}

// commitEntry appends the commands to the log as one entry and returns the results
// of applying them here. After NOT_LEADER, BAD_REQUEST or FRAME_TOO_LARGE
// nothing was proposed. After any other error the outcome is unknown: the entry
// may commit later.
func (g *Group) commitEntry(r *Term, cmds []*wire.Command) ([]*wire.Result, error) {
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
	pause := retryMin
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
		if err := env.Sleep(ctx, g.cfg.Clock, pause); err != nil {
			return err
		}
		pause = min(2*pause, retryMax)
	}
}
