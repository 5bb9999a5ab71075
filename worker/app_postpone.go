package worker

// A handler that runs in another process may be out of reach. It then returns a handler.NotRunError, and its request
// does not block the session; see policy.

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
