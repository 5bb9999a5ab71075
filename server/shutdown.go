package server

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/ctxerr"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker"
	"github.com/baton-cluster/baton/worker/task"
)

const (
	// leaveGrace is the time for the response to reach the operator before the node closes. If the
	// response is lost, a retry finds no such node.
	leaveGrace = 200 * time.Millisecond
	// closeTimeout bounds how long the node tries to notify its clients that it stops.
	closeTimeout = 2 * time.Second
	// farewellTimeout bounds the leadership transfer, gossip's leave message and the last
	// snapshot, each by itself.
	farewellTimeout = 5 * time.Second
	// votesTimeout bounds how long a shutdown waits for changes of the voters.
	votesTimeout = 15 * time.Second
	// uploadTimeout bounds how long a shutdown waits for the upload of the last writes.
	uploadTimeout = 10 * time.Second
	// handlerGrace is how long handlers may run after their contexts have ended.
	handlerGrace = 2 * time.Second
)

// Shutdown moves the node's sessions to other nodes, lets its tasks finish for
// Config.TaskGrace, transfers leadership and stops, as Close does. The node stays a voter: restarted on the same data, it
// is the same node. If ctx ends first, Shutdown stops the node anyway and returns ctx's error. It still takes up to ten
// seconds to transfer leadership and to notify the other nodes.
//
// Shutdown also stops the node with sessions remaining if no
// other node can take them, if an operator cancels the drain, or if no session
// leaves for half a minute. The remaining sessions are reassigned, as after a
// crash, and nothing is lost.
//
// If the cluster stops with this node, Shutdown waits up to ten seconds until the continuous backup has the last writes.
// If that fails, it logs a warning, and on the leader it also returns UNAVAILABLE.
//
// A session cannot move while one of its handlers runs. A handler should therefore call
// Shutdown on a goroutine of its own.
func (n *Node) Shutdown(ctx context.Context) error {
	n.departure.BeginShutdown()
	graceEnds := n.cfg.Clock.Now() + n.cfg.TaskGrace
	redirected := n.redis.RedirectClients(ctx)
	err := n.departure.DrainForShutdown(ctx)
	<-redirected
	drainErr := err
	if wire.CodeOf(err) == wire.Code_JOB_NOT_DONE {
		n.cfg.Log.Warn("the node stops with sessions", "why", err)
		err = nil
	}
	n.suspendTasksIfOwner()
	awaitTasks(ctx, n.tasks, graceEnds-n.cfg.Clock.Now(), n.cfg.Clock, n.cfg.Log)
	n.web.drain(ctx)
	n.departure.RecordUnfinishedDrain(ctx, drainErr)
	n.awaitVoteChanges(ctx)
	uploadErr := n.uploadLastWrites(ctx)
	if n.cluster.IsLeader() {
		transfer, cancel := context.WithTimeout(context.WithoutCancel(ctx), farewellTimeout)
		if err := n.cluster.TransferLeadership(transfer); err != nil && wire.CodeOf(err) != wire.Code_NO_TARGET {
			n.cfg.Log.Warn("the leadership transfer failed", "err", err)
		}
		cancel()
	}
	leave, cancel := context.WithTimeout(context.WithoutCancel(ctx), farewellTimeout)
	defer cancel()
	if err := n.members.Leave(leave); err != nil {
		n.cfg.Log.Debug("gossip was not notified", "err", err)
	}
	n.redis.Drain(ctx) // last: some clients know no other node
	n.takeLastSnapshot(ctx)
	err = cmp.Or(ctxerr.Wrap(ctx, err), ctx.Err())
	return cmp.Or(err, uploadErr, n.Close())
}

// uploadLastWrites completes the continuous backup, unless the cell keeps a quorum that will do so. It stops serving
// first, so that this node acknowledges no write after the upload.
func (n *Node) uploadLastWrites(ctx context.Context) error {
	if n.backupStatus().Target == "" || n.cluster.KeepsQuorum(ctx) {
		return nil
	}
	if n.RedisAddr() != "" {
		n.redis.Drain(ctx)
		n.redis.Close()
	}
	n.worker.Close()
	ctx, cancel := context.WithTimeout(ctx, uploadTimeout)
	defer cancel()
	err := n.untilStopped(ctx, n.archiver.Flush)
	if err != nil {
		n.cfg.Log.Warn("the node stops without a last upload", "err", err)
	}
	if !n.cluster.IsLeader() { // the upload may have succeeded, and the leader may have stopped before this node heard of it
		return nil
	}
	return err
}

// takeLastSnapshot saves the next start the work of applying the log.
func (n *Node) takeLastSnapshot(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, farewellTimeout)
	defer cancel()
	if err := n.cluster.AwaitSnapshot(ctx); err != nil {
		n.cfg.Log.Info("the node stops without a new snapshot, so its next start takes longer", "err", err)
	}
}

// awaitVoteChanges waits until spares have the votes that the quorum needs without this node, and
// until a change of the voters has finished. If this node stopped during such a change, the cluster
// might lose its quorum.
func (n *Node) awaitVoteChanges(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, votesTimeout)
	defer cancel()
	if err := n.untilStopped(ctx, n.cluster.AwaitVoterChange); err != nil {
		n.cfg.Log.Debug("votes may still be on their way", "err", err)
	}
}

// Close stops the node at once. Its sessions are reassigned as after a crash.
// It may be called more than once, also by a handler, and returns when
// everything has stopped. It cancels the contexts of handlers. It abandons
// handlers that do not return within two seconds, and drops their results.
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

// awaitHandlers waits until the worker has stopped, for at most handlerGrace: a
// handler may ignore the end of its context, or may itself have called Close.
func awaitHandlers(w *worker.Worker, clock env.Clock, log *slog.Logger) {
	stopped, late := make(chan struct{}), make(chan struct{})
	go func() {
		w.Wait()
		close(stopped)
	}()
	defer clock.AfterFunc(handlerGrace, func() { close(late) }).Stop()
	select {
	case <-stopped:
	case <-late:
		log.Error("a handler runs on although its context has ended: the node stops without it", "after", handlerGrace)
	}
}

// Leave removes the node from the cluster permanently. Its sessions move to other nodes, its
// tasks get Config.TaskGrace to finish, it gives up its vote, and its data directory cannot be used again.
// The node keeps running, without serving, until it is closed.
//
// If ctx ends first, the node remains in the cluster and is draining. After any other error
// nothing has changed. Errors: NO_TARGET if there is no other node, QUORUM_AT_RISK if its vote
// is needed, and JOB_NOT_DONE if its drain was canceled or no session moved for half a minute.
func (n *Node) Leave(ctx context.Context) error {
	if err := ctxerr.Check(ctx); err != nil {
		return err
	}
	return ctxerr.Wrap(ctx, n.departure.Leave(ctx))
}

// Left reports whether the node has left the cluster: see Leave.
func (n *Node) Left() bool { return n.departure.HasLeft() }

// suspendTasksIfOwner ends the attempts at their next checkpoints if no other node has taken this node's sessions.
func (n *Node) suspendTasksIfOwner() {
	n.cluster.FSM().View(func(st *state.Reader) {
		if st.OwnsAnySession(n.ID()) {
			n.tasks.Suspend()
		}
	})
}

// awaitTasks waits until a node's attempts have ended, for at most grace.
func awaitTasks(ctx context.Context, tasks *task.Runner, grace time.Duration, clock env.Clock, log *slog.Logger) {
	tasks.Drain()
	running := tasks.Stats().Running
	if running == 0 {
		return
	}
	log.Info("waiting for tasks to finish", "tasks", running, "for", max(grace, 0))
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer clock.AfterFunc(grace, cancel).Stop()
	select {
	case <-tasks.Idle():
	case <-ctx.Done():
		log.Warn("tasks are cut off, and continue on other nodes from their checkpoints", "tasks", tasks.Stats().Running)
	}
}
