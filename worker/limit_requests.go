package worker

// These are estimates of the memory, in bytes, that an unanswered call or query of a client takes besides its method
// name and payload. A query takes more, because it has its own goroutine.
const (
	heldCallBytes  = 1 << 10
	heldQueryBytes = 6 << 10
)

// hold adds an unanswered request to the memory that the node counts for the request's client (P9). It counts until
// release is called or the stream ends.
func (a *attachment) hold(r *request, overheadBytes int) {
	r.chargedBytes = overheadBytes + len(r.method) + len(r.payload) + len(r.traceparent)
	a.link.CountMemory(r.chargedBytes)
}

// release subtracts a request from the memory that the node counts for its client, after hold has added it.
func (a *attachment) release(r *request) { a.link.CountMemory(-r.chargedBytes) }

// dropUnstarted drops a client's calls and queries that have not started, after its stream has ended. Their memory
// would otherwise count against nobody's limit. The client sends them again when it reconnects. s.mu is held.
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
