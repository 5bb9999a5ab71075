package cluster

import (
	"context"
	"sync"

	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// methodPropose brings a follower's batch to the leader.
const methodPropose = "propose"

// Propose brings commands into the log and calls done with their results, one
// for each, in order: once, on a goroutine that done should not hold up. It
// never blocks. The results are those of the leader's apply; this node's own FSM
// may learn of them later. The commands of one call apply in their order, each
// run of up to EntryBytesMax and EntryCommandsMax of them in one entry. Commands
// must not be changed afterwards.
//
// A refusal by a rule is a Result with a code. An error means: OVERLOADED,
// FRAME_TOO_LARGE, BAD_REQUEST (nothing was proposed), SHUTTING_DOWN at Close
// (the outcome may be open), or REPLY_TOO_LARGE (the command took effect, and its result is
// too large for the leader to send). While there is no leader a proposal waits. A read
// marker by itself is answered without an entry where that can be done.
func (c *Cluster) Propose(cmds []*wire.Command, done func([]*wire.Result, error)) {
	if len(cmds) == 1 && cmds[0].GetReadMarker() != nil && cmds[0].GetGroup() == 0 {
		c.confirm(cmds, done)
		return
	}
	c.prop.propose(cmds, c.keyWrites.follow(cmds, done), false)
}

// ProposeWait is Propose for a caller that waits. If ctx ends first, its error
// is returned and the outcome is open.
func (c *Cluster) ProposeWait(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error) {
	return awaitResults(ctx, func(done func([]*wire.Result, error)) { c.Propose(cmds, done) })
}

// awaitResults returns what propose calls its argument with, or the error of ctx if that
// ends first.
func awaitResults(ctx context.Context, propose func(done func([]*wire.Result, error))) ([]*wire.Result, error) {
	type outcome struct {
		results []*wire.Result
		err     error
	}
	got := make(chan outcome, 1)
	propose(func(results []*wire.Result, err error) { got <- outcome{results, err} })
	select {
	case o := <-got:
		return o.results, o.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// forwardBatch brings a batch to the leader at addr.
func (c *Cluster) forwardBatch(ctx context.Context, addr string, b *batch) ([]*wire.Result, error) {
	resp := &wire.ProposeResp{}
	if err := peer.Invoke(ctx, c.cfg.Peers, addr, methodPropose, &wire.ProposeReq{Commands: b.list()}, resp); err != nil {
		return nil, err
	}
	c.logTime.observe(resp.GetTerm(), resp.GetTimeUs())
	return resp.GetResults(), nil
}

// servePropose answers a follower's batch with the results of its commands, or
// with NOT_LEADER: then the follower finds out by proposing it again.
func (c *Cluster) servePropose(ctx context.Context, _ peer.Caller, req *wire.ProposeReq) (*wire.ProposeResp, error) {
	results, err := awaitResults(ctx, func(done func([]*wire.Result, error)) {
		c.prop.propose(req.GetCommands(), c.keyWrites.follow(req.GetCommands(), done), true)
	})
	if err != nil {
		return nil, err
	}
	term, now := c.logTime.estimate()
	return &wire.ProposeResp{Results: results, Term: term, TimeUs: now}, nil
}

// reroute looks where batches have to go now.
func (c *Cluster) reroute() {
	c.lead.mu.Lock()
	ready := c.lead.now != nil && c.lead.now.ready
	c.lead.mu.Unlock()
	if ready {
		c.prop.setRoute(true, "")
		return
	}
	id, addr := c.Leader()
	if id == c.cfg.ID {
		addr = "" // elected, but not ready yet
	}
	c.prop.setRoute(false, addr)
}

// Leader returns id and management address of the leader as this node knows it;
// empty if it knows none.
func (c *Cluster) Leader() (id, addr string) {
	r := c.opened.Load()
	if r == nil {
		return "", ""
	}
	a, i := r.LeaderWithID()
	return string(i), string(a)
}

// IsLeader reports whether this node leads and takes proposals into its log. It
// is a hint: another may lead already.
func (c *Cluster) IsLeader() bool { return c.current() != nil }

// LogTimeUS is the cluster's log time in microseconds: on the leader as it would stamp an
// entry now, elsewhere an estimate; see logClock.
func (c *Cluster) LogTimeUS() uint64 {
	if r := c.current(); r != nil {
		return r.stampUS(c.cfg.Clock)
	}
	_, us := c.logTime.estimate()
	return us
}

// Barrier returns once this node's FSM holds everything that was committed when
// Barrier was called, anywhere in the cluster.
func (c *Cluster) Barrier(ctx context.Context) error {
	results, err := c.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_Tick{Tick: &wire.Tick{}}})
	if err != nil {
		return err
	}
	return c.waitApplied(ctx, results[0].GetPosition()>>store.PositionBits)
}

// waitApplied waits until this node's FSM has applied index.
func (c *Cluster) waitApplied(ctx context.Context, index uint64) error {
	// The waiter registers before it looks, so that no entry falls between.
	w := c.wait.add(index)
	defer c.wait.remove(w)
	var now uint64
	c.fsm.View(func(s *store.Store) { now = s.Index() })
	if now >= index {
		return nil
	}
	select {
	case <-w.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-c.ctx.Done():
		return errClosing()
	}
}

// applied wakes those who wait for an index.
type applied struct {
	mu      sync.Mutex
	waiters map[*appliedWaiter]struct{}
}

type appliedWaiter struct {
	index uint64
	done  chan struct{}
}

func (a *applied) add(index uint64) *appliedWaiter {
	w := &appliedWaiter{index: index, done: make(chan struct{})}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.waiters == nil {
		a.waiters = map[*appliedWaiter]struct{}{}
	}
	a.waiters[w] = struct{}{}
	return w
}

func (a *applied) remove(w *appliedWaiter) {
	a.mu.Lock()
	delete(a.waiters, w)
	a.mu.Unlock()
}

func (a *applied) reached(index uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for w := range a.waiters {
		if index >= w.index {
			close(w.done)
			delete(a.waiters, w)
		}
	}
}
