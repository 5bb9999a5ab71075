package server

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker"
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
	n.departure.stopping.Store(true) // it registers no more, if it is fenced
	n.cluster.DeclineVotes(true)
	redirected := n.redirectRedis(ctx)
	err := n.departure.drainFor(ctx, "shutdown of "+n.cfg.Name, true)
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
func awaitHandlers(w *worker.Worker, clock env.Clock, log *slog.Logger) {
	stopped, late := make(chan struct{}), make(chan struct{})
	go func() {
		w.Wait()
		close(stopped)
	}()
	defer clock.AfterFunc(handlerTime, func() { close(late) }).Stop()
	select {
	case <-stopped:
	case <-late:
		log.Error("a handler runs on although its context has ended: the node stops without it", "after", handlerTime)
	}
}

// Leave gives up the node's place permanently: its sessions move to others, then its
// vote and its place in the cluster go, and its data directory cannot be used again.
// The node runs on, serving nothing, until it is closed. If ctx ends first the node is
// draining, and everything else is as before. After another error all is as before.
// NO_TARGET: there is no other node; QUORUM_AT_RISK: it is needed; JOB_NOT_DONE: its drain
// was cancelled, or no session could be moved for half a minute.
func (n *Node) Leave(ctx context.Context) error { return n.departure.leaveCluster(ctx) }

// Left reports that the node has given up its place: see Leave.
func (n *Node) Left() bool { return n.departure.left.Load() }
