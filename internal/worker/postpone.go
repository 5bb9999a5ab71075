package worker

import "time"

// A handler that runs in another process may be out of reach. Its request then has no outcome, and
// does not block the session:
//
//   - A client's request returns to its queue, which pauses.
//   - A node's call is refused, and the node sends it again; after NO_APP with a new seq.
//   - An alarm or a message stays in the log, and runs again after alarmRetry.

const (
	// postponeMin and postponeMax bound the pause of a client's queue.
	postponeMin = 5 * time.Millisecond
	postponeMax = 200 * time.Millisecond
	// interruptAfter is how long a freeze waits for a handler in another process.
	interruptAfter = time.Second
)

// backoff pauses a client's queue after a request could not run.
type backoff struct {
	pause time.Duration // the length of the last pause
	until time.Duration // by the worker's clock
}

// isPaused reports whether the queue's requests must wait.
func (p *backoff) isPaused(s *session) bool { return p.until != 0 && s.w.cfg.Clock.Now() < p.until }

// extend begins the next pause, and wakes the session after it. s.mu is held.
func (p *backoff) extend(s *session) {
	now := s.w.cfg.Clock.Now()
	if now-p.until > postponeMax { // the last pause was not for this outage
		p.pause = 0
	}
	p.pause = min(max(2*p.pause, postponeMin), postponeMax)
	p.until = now + p.pause
	s.w.cfg.Clock.AfterFunc(p.pause, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.wakeActor()
	})
}

// postponeFrom puts the clients' requests from index i on back in their queues, and pauses the queue of
// the first.
func (b *batch) postponeFrom(i int) {
	b.requeueFrom(i)
	b.s.mu.Lock()
	defer b.s.mu.Unlock()
	if q := b.s.queues[b.reqs[i].att.name]; q != nil {
		q.backoff.extend(b.s)
	}
}

// Interrupted implements handler.Caller. No move waits for a query.
func (run *handlerRun) Interrupted() <-chan struct{} {
	if run.batch == nil {
		return nil
	}
	run.batch.s.mu.Lock()
	defer run.batch.s.mu.Unlock()
	return run.batch.interruptChannel()
}

// interruptChannel returns the channel of Tx.Interrupted. s.mu is held.
func (b *batch) interruptChannel() chan struct{} {
	if b.interrupt == nil {
		b.interrupt = make(chan struct{})
	}
	return b.interrupt
}

// interruptHandlers interrupts the running batch, if the session still has the freeze f.
func (f *freeze) interruptHandlers(s *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b := s.running; b != nil && s.freeze == f && !b.interrupted {
		b.interrupted = true
		close(b.interruptChannel())
	}
}
