package server

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	// drainLook is how often a shutdown looks whether its sessions have moved, and
	// drainStall how long it waits while none does.
	drainLook  = 20 * time.Millisecond
	drainStall = 30 * time.Second
	// closeTime bounds how long clients may take to receive that the node stops.
	closeTime = 2 * time.Second
	// handOnTime bounds the hand-over of leadership and the farewell in gossip.
	handOnTime = 5 * time.Second
	// votesTime bounds how long a shutdown waits for votes that are being moved.
	votesTime = 10 * time.Second
	// handlerTime is how long handlers may go on after their contexts have ended.
	handlerTime = 2 * time.Second
)

// Shutdown moves the node's sessions to others, hands leadership on and stops, as
// Close does. The node stays a voter: started again on the same data, it is the same
// node. If ctx ends first, Shutdown stops the node all the same and returns ctx's error.
// It also stops the node with the sessions that are left if no other node can take them,
// if an operator cancels the drain, or if no session leaves for half a minute. Those
// sessions are reassigned, as after a crash, and nothing is lost.
//
// A session cannot move while one of its handlers runs. A handler should therefore call
// Shutdown on a goroutine of its own.
func (n *Node) Shutdown(ctx context.Context) error {
	n.stopping.Store(true) // it registers no more, if it is fenced
	n.cluster.DeclineVotes(true)
	redirected := n.redirectRedis(ctx)
	err := n.drainSelf(ctx)
	<-redirected
	if wire.CodeOf(err) == wire.Code_JOB_NOT_DONE {
		n.cfg.Log.Warn("the node stops with sessions", "why", err)
		err = nil
	}
	n.awaitHandover(ctx)
	if n.cluster.IsLeader() {
		hand, cancel := context.WithTimeout(context.WithoutCancel(ctx), handOnTime)
		if err := n.cluster.TransferLeadership(hand); err != nil {
			n.cfg.Log.Warn("leadership was not handed on", "err", err)
		}
		cancel()
	}
	leave, cancel := context.WithTimeout(context.WithoutCancel(ctx), handOnTime)
	defer cancel()
	if err := n.members.Leave(leave); err != nil {
		n.cfg.Log.Debug("gossip was not notified", "err", err)
	}
	if n.redis != nil { // last: some clients know no other node
		n.redis.Drain(ctx.Done())
	}
	if cerr := n.Close(); err == nil {
		err = cerr
	}
	return err
}

// awaitHandover waits for votes that are being moved: if this node stopped meanwhile, the
// cluster might lose its quorum.
func (n *Node) awaitHandover(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, votesTime)
	defer cancel()
	if err := n.until(ctx, n.cluster.AwaitHandover); err != nil {
		n.cfg.Log.Debug("votes may still be on their way", "err", err)
	}
}

func (n *Node) drainSelf(ctx context.Context) error {
	return n.drainFor(ctx, "shutdown of "+n.cfg.Name, true)
}

// drainFor moves this node's sessions off. untilRegister: its next start takes
// sessions again. JOB_NOT_DONE: not all of them.
func (n *Node) drainFor(ctx context.Context, by string, untilRegister bool) error {
	if n.soleWorker() || n.worker.Incarnation() == 0 {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)()
	nonce, err := admin.NewNonce()
	if err != nil {
		return err
	}
	log, cancelLog := context.WithCancel(ctx)
	defer cancelLog()
	defer n.cfg.Clock.AfterFunc(drainStall, cancelLog).Stop()
	res, err := n.proposeWithRetry(log, &wire.Command{Kind: &wire.Command_StartJob{StartJob: &wire.StartJob{
		Nonce: nonce, Kind: wire.JobKind_JOB_KIND_DRAIN, Worker: n.id, Incarnation: n.worker.Incarnation(),
		UntilRegister: untilRegister, By: by,
	}}})
	switch {
	case err != nil && ctx.Err() == nil && log.Err() != nil:
		return n.notDrained("the cluster's log takes nothing")
	case err != nil:
		return err
	}
	// JOB_ACTIVE: an operator's drain does it. What else is refused leaves the
	// sessions here: they are reassigned as after a crash.
	switch code := res[0].GetCode(); code {
	case wire.Code_OK, wire.Code_JOB_ACTIVE:
	case wire.Code_STALE_INCARNATION, wire.Code_WORKER_FENCED: // they have no owner any more
		return nil
	default:
		if n.owned() > 0 {
			return n.notDrained(code.Label())
		}
		return nil
	}
	j := res[0].GetJob()
	if j.GetState() == wire.JobState_JOB_STATE_PAUSED {
		// An operator has paused this drain, and now stops the node: it has to go on.
		if _, err := n.proposeUpdate(log, &wire.UpdateJob{
			Job: j.GetId(), State: wire.JobState_JOB_STATE_RUNNING, By: "shutdown of " + n.cfg.Name,
		}); err != nil {
			n.cfg.Log.Info("the drain does not go on", "job", j.GetId(), "err", err)
		}
	}
	return n.awaitDrained(ctx, j.GetId())
}

// notDrained is JOB_NOT_DONE: sessions stay here, and waiting will not change it.
func (n *Node) notDrained(why string) error {
	return wire.Errorf(wire.Code_JOB_NOT_DONE, "node %s still owns %d sessions: %s", n.cfg.Name, n.owned(), why)
}

// awaitDrained waits for the node's sessions to leave, for as long as they do.
func (n *Node) awaitDrained(ctx context.Context, job uint64) error {
	left, since := n.owned(), n.cfg.Clock.Now()
	for left > 0 && !n.soleWorker() {
		why := n.drainEnded(job)
		if why == "" && n.cfg.Clock.Now()-since >= drainStall {
			why = "none could be moved for " + drainStall.String()
		}
		if why != "" {
			return n.notDrained(why)
		}
		if err := env.Sleep(ctx, n.cfg.Clock, drainLook); err != nil {
			return err
		}
		if now := n.owned(); now != left {
			left, since = now, n.cfg.Clock.Now()
		}
	}
	if left > 0 {
		return n.notDrained("no other node takes them")
	}
	return nil
}

// drainEnded returns why no drain of this node is under way any more, empty if one is.
func (n *Node) drainEnded(job uint64) (why string) {
	n.cluster.FSM().View(func(st *store.Store) {
		switch st.Job(job).GetState() {
		case wire.JobState_JOB_STATE_CANCELLED, wire.JobState_JOB_STATE_FAILED:
			why = "its drain was ended"
		}
	})
	return why
}

// owned counts the sessions that are this node's by its own state machine.
func (n *Node) owned() (count int) {
	n.cluster.FSM().View(func(st *store.Store) { count = st.Counts().Owned[n.id] })
	return count
}

// soleWorker reports whether no other node could take this node's sessions.
func (n *Node) soleWorker() bool {
	sole := true
	n.cluster.FSM().View(func(st *store.Store) {
		for _, r := range st.Workers() {
			if r.GetId() != n.id && r.GetState() == wire.WorkerState_WORKER_STATE_ACTIVE {
				alive, known := n.liveness.alive(r.GetId())
				sole = sole && known && !alive
			}
		}
	})
	return sole
}

// Close stops the node at once. Its sessions are reassigned as after a crash.
// It may be called more than once, also by a handler, and returns when everything has
// stopped. It ends the contexts of handlers, and leaves behind those that do not
// return within two seconds: whatever they return is dropped.
func (n *Node) Close() error {
	if n.closing.CompareAndSwap(false, true) {
		n.cancel()
		n.onClose.run()
		n.afterClose.run()
		close(n.stopped)
	}
	<-n.stopped
	return nil
}

// closers is a stack of functions that release the resources of a node.
type closers struct {
	mu    sync.Mutex
	stack []func()
	ran   bool
}

// add pushes fn. If the stack has run already it calls fn at once: a fault can close the node
// during the last step of its start.
func (c *closers) add(fn func()) {
	c.mu.Lock()
	ran := c.ran
	if !ran {
		c.stack = append(c.stack, fn)
	}
	c.mu.Unlock()
	if ran {
		fn()
	}
}

// run calls the functions in reverse order, so that each part stops before its dependencies.
func (c *closers) run() {
	c.mu.Lock()
	stack := c.stack
	c.stack, c.ran = nil, true
	c.mu.Unlock()
	for _, fn := range slices.Backward(stack) {
		fn()
	}
}

// awaitHandlers waits until the worker has stopped, but not for a handler that ignores
// the end of its context, or that has called Close itself.
func (n *Node) awaitHandlers() {
	stopped, late := make(chan struct{}), make(chan struct{})
	go func() {
		n.worker.Wait()
		close(stopped)
	}()
	defer n.cfg.Clock.AfterFunc(handlerTime, func() { close(late) }).Stop()
	select {
	case <-stopped:
	case <-late:
		n.cfg.Log.Error("a handler runs on although its context has ended: the node stops without it", "after", handlerTime)
	}
}
