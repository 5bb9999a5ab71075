package rpcnet

import (
	"runtime"
	"sync"
)

// writer schedules flushes of send queues. One flush covers all frames that a
// queue has batched by then.
type writer interface {
	// add schedules a flush of q, which has none scheduled. q.mu is held.
	add(q *SendQueue)
}

// connWriter batches the frames of one connection's streams into few packets.
// QUIC sends a packet as soon as a stream has data, so concurrent responses
// would cost a packet each, and packets dominate the cost of a call. connWriter
// therefore yields before it flushes, so that other runnable goroutines can add
// their frames.
type connWriter struct {
	workers *sync.WaitGroup // counts the goroutine that writes

	mu      sync.Mutex
	waiting []*SendQueue
	running bool
}

func (w *connWriter) add(q *SendQueue) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiting = append(w.waiting, q)
	if !w.running {
		w.running = true
		w.workers.Go(w.run)
	}
}

// run flushes queues until none is waiting.
func (w *connWriter) run() {
	var batch []*SendQueue
	for {
		runtime.Gosched()
		w.mu.Lock()
		clear(batch)
		batch, w.waiting = w.waiting, batch[:0]
		w.running = len(batch) > 0
		w.mu.Unlock()
		if len(batch) == 0 {
			return
		}
		for _, q := range batch {
			q.flush()
		}
	}
}

// sharedWriter flushes the queues of all connections of gateways, which have few streams.
// It uses at most GOMAXPROCS goroutines, also when a message goes to thousands
// of connections.
type sharedWriter struct {
	workers *sync.WaitGroup // counts the goroutines that write

	mu          sync.Mutex
	first, last *SendQueue // list of the queues that wait for a flush
	running     int
}

func (w *sharedWriter) add(q *SendQueue) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.first == nil {
		w.first = q
	} else {
		w.last.next = q
	}
	w.last = q
	if w.running < runtime.GOMAXPROCS(0) {
		w.running++
		w.workers.Go(w.run)
	}
}

// run flushes queues until none is waiting.
func (w *sharedWriter) run() {
	for q := w.dequeue(); q != nil; q = w.dequeue() {
		q.flush()
	}
}

// dequeue returns the queue that has waited longest. If it returns nil, the
// calling goroutine must exit.
func (w *sharedWriter) dequeue() *SendQueue {
	w.mu.Lock()
	defer w.mu.Unlock()
	q := w.first
	if q == nil {
		w.running--
		return nil
	}
	w.first, q.next = q.next, nil
	return q
}
