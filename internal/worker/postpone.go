package worker

import "time"

// A handler that runs in another process may be out of reach. It then returns a handler.NotRunError, and its request
// does not block the session; see policy.

// interruptAfter is how long a freeze waits for a handler in another process.
const interruptAfter = time.Second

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
