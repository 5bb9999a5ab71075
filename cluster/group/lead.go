package group

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// Term is one leadership of this node, from raft's notice that it leads to its
// notice that it does not.
type Term struct {
	ctx    context.Context
	cancel context.CancelFunc
	done   chan struct{} // all of it has ended
	wg     sync.WaitGroup

	// Log time (S4): this node's estimate at the start, plus the time elapsed since
	// by its monotonic clock. Never a date: a leader whose clock is a day off expires
	// nothing. An election costs hardly any log time, and in a longer time without a
	// leader it stands still (see logClock).
	// Invariant: set before ready, constant from then on.
	baseUS uint64
	start  time.Duration
	// term is raft's. Invariant: as with log time.
	term  uint64
	ready bool // guarded by leadership.mu

	lease readLease

	trapped time.Duration // since when raft has refused to begin it; 0: it has not
	offers  sync.Mutex
	offered map[string]uint64 // guarded by offers; see recordFailedTransfer
}

// leadership follows Raft's leadership notifications. It must read each at once, because
// Raft's main loop waits for the reader.
type leadership struct {
	mu   sync.Mutex
	now  *Term         // nil: not leading
	last chan struct{} // closed when the term before has ended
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
			g.reroute()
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
			<-before // two terms never overlap in what they run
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
// OnElected has succeeded, and the read leases of former leaders have ended. Then it starts
// the functions of WhileLeader.
func (g *Group) becomeLeader(r *Term) {
	err := g.retryUntilDone(r.ctx, "become leader", func() error {
		r.term = g.raft.CurrentTerm()
		if err := g.raft.Barrier(0).Error(); err != nil {
			return g.checkStuckTransfer(r, err)
		}
		if g.raft.CurrentTerm() != r.term {
			return ErrNotLeader("") // the barrier may be of another leadership
		}
		_, r.baseUS = g.logTime.estimate()
		r.start = g.cfg.Clock.Now()
		return g.cfg.OnElected(func(cmds []*wire.Command) ([]*wire.Result, error) { return g.commit(r, cmds) })
	})
	if err != nil || g.awaitReadLease(r) != nil {
		return
	}
	g.lead.mu.Lock()
	if g.lead.now != r {
		g.lead.mu.Unlock()
		return
	}
	r.ready = true
	for _, fn := range g.lead.fns {
		r.run(fn)
	}
	g.lead.mu.Unlock()
	g.cfg.Log.Info("leading", "term", g.raft.CurrentTerm())
	g.reroute()
	<-r.ctx.Done()
}

func (r *Term) run(fn func(context.Context)) {
	r.wg.Add(1)
	go func() {
		defer r.wg.Done()
		fn(r.ctx)
	}()
}

// WhileLeader runs fn each time this node leads, and at once if it leads now.
// fn's ctx ends when it no longer does; fn must then return. By the time it
// starts, every entry of earlier leaders is applied here and log time runs.
func (g *Group) WhileLeader(fn func(ctx context.Context)) {
	g.lead.mu.Lock()
	defer g.lead.mu.Unlock()
	g.lead.fns = append(g.lead.fns, fn)
	if r := g.lead.now; r != nil && r.ready && r.ctx.Err() == nil {
		r.run(fn)
	}
}

// StampUS returns the current log time in this term.
func (r *Term) StampUS(clock env.Clock) uint64 {
	return r.baseUS + uint64(max(clock.Now()-r.start, 0).Microseconds())
}

// Current returns the term if it is ready, else nil.
func (g *Group) Current() *Term {
	g.lead.mu.Lock()
	defer g.lead.mu.Unlock()
	if r := g.lead.now; r != nil && r.ready {
		return r
	}
	return nil
}

// commit puts commands into the log as one entry and returns the results of applying
// them here. NOT_LEADER, BAD_REQUEST and FRAME_TOO_LARGE: nothing was proposed. Any other
// error leaves the outcome open: the entry may commit later.
func (g *Group) commit(r *Term, cmds []*wire.Command) ([]*wire.Result, error) {
	if r == nil {
		return nil, ErrNotLeader("")
	}
	data, err := g.fsm.Encode(&wire.Entry{
		TimeUs:   r.StampUS(g.cfg.Clock),
		WallUs:   g.cfg.Clock.Wall().UnixMicro(),
		Commands: cmds,
	})
	if err != nil {
		return nil, err
	}
	future := g.raft.Apply(data, 0)
	if err := future.Error(); err != nil {
		return nil, err
	}
	// Raft puts what the FSM returned, errors too, into the response.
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
