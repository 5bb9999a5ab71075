package worker

// The memory of a client's request that has no response yet, beside its fields. A query has a goroutine.
const (
	heldCallBytes  = 1 << 10
	heldQueryBytes = 6 << 10
)

// hold counts a request that the session keeps towards its client's memory (P9), until release or the end of the stream.
func (a *attachment) hold(r *request, overheadBytes int) {
	r.heldBytes = overheadBytes + len(r.method) + len(r.payload) + len(r.traceparent)
	a.link.CountMemory(r.heldBytes)
}

// release undoes hold.
func (a *attachment) release(r *request) { a.link.CountMemory(-r.heldBytes) }

// dropUnstarted drops the requests that have not started, because their stream has ended and no longer counts them. The
// client sends them again when it returns. s.mu is held.
func (q *queue) dropUnstarted() {
	for _, r := range q.bySeq {
		if !r.running {
			q.remove(r)
		}
	}
	for _, r := range q.reads {
		q.att.pendingQueries--
		q.att.release(r)
	}
	q.reads = nil
}
