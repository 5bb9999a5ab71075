package server

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/store"
)

// eventQueue passes the state machine's events to handle, in order, on a
// separate goroutine, so that the state machine never blocks.
type eventQueue struct {
	handle func([]store.Event)
	mu     sync.Mutex
	wake   *sync.Cond
	queue  []store.Event
	closed bool
	done   chan struct{}
}

func newEventQueue(handle func([]store.Event)) *eventQueue {
	q := &eventQueue{handle: handle, done: make(chan struct{})}
	q.wake = sync.NewCond(&q.mu)
	go q.run()
	return q
}

func (q *eventQueue) put(events []store.Event) {
	q.mu.Lock()
	q.queue = append(q.queue, events...)
	q.mu.Unlock()
	q.wake.Signal()
}

func (q *eventQueue) run() {
	defer close(q.done)
	var batch []store.Event
	for {
		q.mu.Lock()
		for len(q.queue) == 0 && !q.closed {
			q.wake.Wait()
		}
		if q.closed {
			q.mu.Unlock()
			return
		}
		batch, q.queue = q.queue, batch[:0]
		q.mu.Unlock()
		q.handle(batch)
	}
}

func (q *eventQueue) close() {
	q.mu.Lock()
	q.closed = true
	q.mu.Unlock()
	q.wake.Signal()
	<-q.done
}

// unknownAfter is how long a registered worker may be unknown to gossip before
// it counts as dead. Otherwise a worker that died before this node's gossip saw
// it would own its sessions forever.
const unknownAfter = 5 * time.Second

// liveness reports whether nodes are alive according to gossip. A node that
// gossip has never seen counts as dead after unknownAfter.
type liveness struct {
	clock   env.Clock
	gossip  func(id string) (alive, known bool)
	mu      sync.Mutex
	since   map[string]time.Duration
	changed atomic.Pointer[func()] // see onChange
}

func newLiveness(clock env.Clock, gossip func(string) (bool, bool)) *liveness {
	return &liveness{clock: clock, gossip: gossip, since: make(map[string]time.Duration)}
}

// onChange sets the function that notify calls. Gossip starts before its subscriber exists.
func (d *liveness) onChange(fn func()) { d.changed.Store(&fn) }

// notify calls the onChange callback. Gossip calls it when a node's state
// changes.
func (d *liveness) notify() {
	if fn := d.changed.Load(); fn != nil {
		(*fn)()
	}
}

func (d *liveness) alive(id string) (alive, known bool) {
	alive, known = d.gossip(id)
	now := d.clock.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	if known {
		delete(d.since, id)
		return alive, known
	}
	since, doubted := d.since[id]
	if !doubted {
		d.since[id] = now
		return false, false
	}
	if now-since >= unknownAfter {
		return false, true
	}
	return false, false
}

// handleEvents passes the state machine's events to the worker and wakes the
// director. It reloads the key ring first, because the worker may need new keys
// for these events.
func (n *Node) handleEvents(events []store.Event) {
	if keysChanged(events) {
		if err := n.keys.Reload(); err != nil {
			n.fail(err)
		}
	}
	n.worker.Observe(events)
	n.director.Nudge()
}

// keysChanged reports whether the key ring must be reloaded after events.
func keysChanged(events []store.Event) bool {
	for _, e := range events {
		switch e.Kind {
		case store.EventKeys, store.EventRestored:
			return true
		}
	}
	return false
}
