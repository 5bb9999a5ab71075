package group

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// Propose submits commands to the log, and calls done once with one result for
// each, in order. Propose never blocks, and done should not block. The results
// come from the leader's state machine; this node's may apply the commands
// later. The commands of one call are applied in order, in entries of up to
// EntryBytesMax and EntryCommandsMax. They must not be modified afterwards.
//
// If the state machine refuses a command, its Result has a code. The errors are
// OVERLOADED, FRAME_TOO_LARGE, UPGRADE_NOT_FINAL and BAD_REQUEST (nothing was proposed),
// SHUTTING_DOWN at Close (the outcome may be unknown), and REPLY_TOO_LARGE (the
// command took effect, but its result is too large for the leader to send).
// While there is no leader a proposal waits.
//
// Because of retries, a command may enter the log several times. No copy is applied after the copy whose result is
// passed to done.
func (g *Group) Propose(cmds []*wire.Command, done func([]*wire.Result, error)) {
	if err := g.cfg.CheckLevel(cmds); err != nil {
		g.prop.refuse(done, err)
		return
	}
	g.prop.propose(cmds, g.cfg.Track(cmds, done), 0)
}

// ProposeWait is like Propose, but waits for the results. If ctx ends first, it
// returns the error of ctx and the outcome is unknown.
func (g *Group) ProposeWait(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error) {
	return AwaitResults(ctx, func(done func([]*wire.Result, error)) { g.Propose(cmds, done) })
}

// AwaitResults turns an asynchronous proposal into a blocking call. It calls the function propose with a callback,
// waits until the callback is called, and returns the callback's arguments. If ctx ends first, it returns ctx.Err().
func AwaitResults(ctx context.Context, propose func(done func([]*wire.Result, error))) ([]*wire.Result, error) {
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

// updateProposalRoute must be called after each change of what findProposalRoute returns.
func (g *Group) updateProposalRoute() { g.prop.updateRoute(g.findProposalRoute) }

// findProposalRoute returns where the proposer sends batches: to this node's own log if this node leads, otherwise to
// the leader's address. While no leader is known, or this node is elected but not ready, batches wait.
func (g *Group) findProposalRoute() (term uint64, addr string) {
	if r := g.LeaderTerm(); r != nil {
		return r.term, ""
	}
	id, addr := g.Leader()
	if id == g.cfg.ID {
		addr = "" // elected, but not ready yet
	}
	return 0, addr
}

// Leader returns id and management address of the leader as this node knows it;
// empty if it knows none.
func (g *Group) Leader() (id, addr string) {
	r := g.opened.Load()
	// A heartbeat of a later term shows that Raft's leader is deposed, even while Raft waits for its disk.
	if r == nil || g.trans.LastHeartbeat().Term > r.CurrentTerm() {
		return "", ""
	}
	a, i := r.LeaderWithID()
	return string(i), string(a)
}

// IsLeader reports whether this node is the leader and is ready to append proposals. The result may be out of date:
// another server may have been elected without this node knowing yet.
func (g *Group) IsLeader() bool { return g.LeaderTerm() != nil }

// LogTimeUS returns the current log time in microseconds: on the leader, the time that it would stamp on an entry now,
// and elsewhere an estimate of that time (see logClock). It excludes the jumps that the store adds after an outage.
func (g *Group) LogTimeUS() uint64 {
	if r := g.LeaderTerm(); r != nil {
		return r.LogTimeUS(g.cfg.Clock)
	}
	_, us := g.logTime.estimate()
	return us
}

// Barrier returns once this node's FSM holds everything that was committed when
// Barrier was called, anywhere in the cluster.
func (g *Group) Barrier(ctx context.Context) error {
	results, err := g.ProposeWait(ctx, g.fsm.Noop())
	if err != nil {
		return err
	}
	return g.WaitApplied(ctx, g.fsm.IndexOf(results[0]))
}

// WaitApplied waits until this node's FSM has applied index.
func (g *Group) WaitApplied(ctx context.Context, index uint64) error {
	// Register before checking the index, so that no entry is missed in between.
	w := g.wait.addWaiter(index)
	defer g.wait.removeWaiter(w)
	if g.fsm.Index() >= index {
		return nil
	}
	select {
	case <-w.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-g.ctx.Done():
		return ErrClosing()
	}
}

// applied holds the callers that wait for an index to be applied.
type applied struct {
	// index is the last applied index. Unlike StateMachine.Index, reading it does not wait for a slow entry.
	index atomic.Uint64

	mu      sync.Mutex
	waiters map[*appliedWaiter]struct{}
}

type appliedWaiter struct {
	index uint64
	done  chan struct{}
}

func (a *applied) addWaiter(index uint64) *appliedWaiter {
	w := &appliedWaiter{index: index, done: make(chan struct{})}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.waiters == nil {
		a.waiters = map[*appliedWaiter]struct{}{}
	}
	a.waiters[w] = struct{}{}
	return w
}

func (a *applied) removeWaiter(w *appliedWaiter) {
	a.mu.Lock()
	delete(a.waiters, w)
	a.mu.Unlock()
}

func (a *applied) wakeWaitersUpTo(index uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for w := range a.waiters {
		if index >= w.index {
			close(w.done)
			delete(a.waiters, w)
		}
	}
}

// CallServer sends the request req of the method m to the server whose id is given, at that server's address in the
// Raft configuration. It fails with UNAVAILABLE if the configuration has no such server, or another node has that address.
func CallServer[Req, Resp any](ctx context.Context, g *Group, server string, m peer.Method[Req, Resp], req Req) (resp Resp, err error) {
	for _, s := range g.Servers() {
		if s.ID == server {
			return m.CallNode(ctx, g.cfg.Peers, server, s.Addr, req)
		}
	}
	return resp, wire.Errorf(wire.Code_UNAVAILABLE, "server %s is not in this node's configuration", server)
}

// CallMovedServer sends a request to a server whose address may have changed. Unlike CallServer, which uses only the
// address in the Raft configuration, it tries each address that Config.Members lists for the server, until a call
// succeeds. A newly elected leader needs it, because it has not yet written new addresses to the configuration.
func CallMovedServer[Req, Resp any](
	ctx context.Context,
	g *Group,
	server string,
	m peer.Method[Req, Resp],
	req Req,
) (resp Resp, err error) {
	err = wire.Errorf(wire.Code_UNAVAILABLE, "server %s is not in this node's configuration", server)
	for _, addr := range g.cfg.Members().Servers[server] {
		if resp, err = m.CallNode(ctx, g.cfg.Peers, server, addr, req); err == nil {
			break
		}
	}
	return resp, err
}
