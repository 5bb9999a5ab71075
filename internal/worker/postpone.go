package worker

import "time"

// A handler that runs in another process may be out of reach. It then returns a handler.NotRunError, and its request
// does not block the session; see policy.

// interruptAfter is how long a move waits for a handler that runs in an app before it interrupts the handler. The
// request is then left to the next owner.
const interruptAfter = time.Second

// Interrupted returns a channel that is closed when a move has waited too long for this handler. It returns nil for a
// query, because moves do not wait for queries. It implements handler.Caller.
func (run *handlerRun) Interrupted() <-chan struct{} {
	if run.batch == nil {
		return nil
	}
	run.batch.s.mu.Lock()
	defer run.batch.s.mu.Unlock()
	return run.batch.interruptChannel()
}

// interruptChannel returns the channel that is closed when a move has waited too long for the batch's handler. It
// creates the channel on first use. s.mu is held.
func (b *batch) interruptChannel() chan struct{} {
	if b.interrupt == nil {
		b.interrupt = make(chan struct{})
	}
	return b.interrupt
}

// interruptHandlers tells the session's running handler, if any, that a move has waited too long for it. It does
// nothing if this freeze has ended meanwhile.
func (f *freeze) interruptHandlers(s *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b := s.running; b != nil && s.freeze == f && !b.interrupted {
		b.interrupted = true
		close(b.interruptChannel())
	}
}
