package worker

import "sync"

// executor runs functions one after the other, on a goroutine that exists only while functions are queued. The worker
// uses one executor for the results of all sessions' batches. So the replies for one log entry are sent in a row, and
// replies on the same connection share packets. The functions must not block or run a handler.
type executor struct {
	mu      sync.Mutex
	waiting []func()
	running bool
}

// add queues f, and starts the goroutine with spawn if it is not running.
func (e *executor) add(spawn func(func()), f func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.waiting = append(e.waiting, f)
	if !e.running {
		e.running = true
		spawn(e.run)
	}
}

func (e *executor) run() {
	var batch []func()
	for {
		e.mu.Lock()
		clear(batch)
		batch, e.waiting = e.waiting, batch[:0]
		e.running = len(batch) > 0
		e.mu.Unlock()
		if len(batch) == 0 {
			return
		}
		for _, f := range batch {
			f()
		}
	}
}
