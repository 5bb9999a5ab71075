package cells

import (
	"context"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/store/state"
)

// Leader is the part of a node that works with other cells while the node leads its own. It does nothing
// until the cluster has a second cell. Its state is in memory only; the next leader needs none of it.
type Leader struct {
	exchange   *exchange
	mover      *mover
	courier    *courier
	settings   *settingsCopier
	removal    sync.Once // logs that this cell has been removed
	reconciler reconciler
}

// NewLeader returns a Leader, and serves the calls that the leaders of other cells make.
func NewLeader(c *Client, director Director, tasks Tasks) *Leader {
	e := newExchange(c)
	m, settings := newMover(c, e, director, tasks), newSettingsCopier(c)
	return &Leader{
		exchange:   e,
		mover:      m,
		reconciler: newReconciler(m, settings),
		courier:    &courier{client: c, wake: newSignal()},
		settings:   settings,
	}
}

// Run runs until ctx ends. Call it while this node leads.
func (l *Leader) Run(ctx context.Context) {
	l.reconciler.run(ctx)
	if ctx.Err() != nil {
		return
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { l.exchange.run(ctx) })
	wg.Go(func() { l.mover.run(ctx) })
	wg.Go(func() { l.settings.run(ctx) })
	l.courier.run(ctx)
}

// Observe handles the events of the local state machine. It does not block.
func (l *Leader) Observe(events []state.Event) {
	for _, e := range events {
		switch e.Kind {
		case state.EventCells, state.EventRestored:
			l.exchange.wake.notify()
			l.mover.wake.notify()
			l.settings.wake.notify()
			l.courier.wake.notify()
			l.logRemoval()
		case state.EventOutgoingMessage:
			l.courier.wake.notify()
		}
	}
}

// logRemoval logs, once, that this node's cell has been removed.
func (l *Leader) logRemoval() {
	c, removed := l.exchange.client, false
	c.read(func(cells state.Cells) { removed = cells.List().HasRemoved(cells.ID()) })
	if removed {
		l.removal.Do(func() {
			c.cfg.Logger.Warn("this node's cell has been removed from the cluster; the node may be stopped")
		})
	}
}

// Stats describes a Leader's work. The counters run since the node started.
type Stats struct {
	// RosterRequests and RosterBytes count this node's requests for the roster, and the bytes of the requests
	// and their responses.
	RosterRequests, RosterBytes uint64
	// Unreachable has the last error for each cell with which the last exchange failed. It is empty unless this node leads.
	Unreachable map[uint32]string
	// Handoffs counts the handoffs that this node has finished as the source's leader.
	Handoffs uint64
	// Obstacle says why the current handoff, the next one, or the cell's recovery makes no progress. It is empty otherwise.
	Obstacle string
	// Messages counts the messages that other cells have accepted from this node.
	Messages uint64
}

// Stats returns the current figures.
func (l *Leader) Stats() Stats {
	return Stats{
		RosterRequests: l.exchange.requests.Load(), RosterBytes: l.exchange.bytes.Load(), Unreachable: l.exchange.unreachableCells(),
		Handoffs: l.mover.handoffs.Load(), Obstacle: *l.mover.obstacle.Load(), Messages: l.courier.accepted.Load(),
	}
}

// signal wakes one goroutine. Notifications coalesce.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

func (s signal) notify() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// wait waits for a notification, or for timeout unless that is 0. It reports false if ctx has ended.
func (s signal) wait(ctx context.Context, clock env.Clock, timeout time.Duration) bool {
	if timeout > 0 {
		defer clock.AfterFunc(timeout, s.notify).Stop()
	}
	select {
	case <-s:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
