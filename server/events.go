package server

import (
	"slices"
	"sync"

	"github.com/baton-cluster/baton/store/state"
)

// eventQueue passes the state machine's events to handle, in order, on a
// separate goroutine, so that the state machine never blocks.
type eventQueue struct {
	handle func([]state.Event)
	mu     sync.Mutex
	wake   *sync.Cond
	queue  []state.Event
	closed bool
	done   chan struct{}
}

func newEventQueue(handle func([]state.Event)) *eventQueue {
	q := &eventQueue{handle: handle, done: make(chan struct{})}
	q.wake = sync.NewCond(&q.mu)
	go q.run()
	return q
}

func (q *eventQueue) put(events []state.Event) {
	q.mu.Lock()
	q.queue = append(q.queue, events...)
	q.mu.Unlock()
	q.wake.Signal()
}

func (q *eventQueue) run() {
	defer close(q.done)
	var batch []state.Event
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

// handleEvents passes the state machine's events to the worker and wakes the
// director. It reloads the key ring first, because the worker may need new keys
// for these events.
func (n *Node) handleEvents(events []state.Event) {
	if slices.ContainsFunc(events, func(e state.Event) bool { return e.Kind == state.EventKeys || e.Kind == state.EventRestored }) {
		if err := n.keys.Reload(); err != nil {
			n.fail(err)
		}
	}
	if n.serves.Load() {
		n.rules.Update()
	}
	n.worker.Observe(events)
	n.director.RequestScan()
	n.cellLeader.Observe(events)
}
