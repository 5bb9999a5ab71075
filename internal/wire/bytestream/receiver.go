package bytestream

import "io"

// Receiver is the receiving end of one direction. Its zero value begins at 0.
type Receiver struct {
	// Invariant: acked <= read <= next <= acked+WindowBytes; held has the bytes
	// from read to next.
	acked, read, next uint64
	ackSent           uint64 // highest acknowledgement sent to the peer
	held              []byte
	fin               bool // nothing follows next
}

// NewReceiver returns a Receiver that resumes at offset acked, the first byte
// that the application has not acknowledged.
func NewReceiver(acked uint64) Receiver {
	return Receiver{acked: acked, read: acked, next: acked, ackSent: acked}
}

// Receive buffers a chunk, skipping bytes that were received before. It fails
// with BAD_REQUEST if the chunk leaves a gap, or goes past the stream's end or
// the window.
func (r *Receiver) Receive(c Chunk) error {
	end := c.Offset + uint64(len(c.Data))
	switch {
	case end < c.Offset, c.Offset > r.next:
		return badRequest("received a chunk at offset %d, expected offset %d", c.Offset, r.next)
	case end > r.acked+WindowBytes:
		return badRequest("received bytes up to %d, but the window ends at %d", end, r.acked+WindowBytes)
	case r.fin && end > r.next, c.Fin && end < r.next, r.fin && c.Fin && end != r.next:
		return badRequest("received bytes up to %d, but the end was at %d", end, r.next)
	}
	if end > r.next {
		r.held = append(r.held, c.Data[r.next-c.Offset:]...)
		r.next = end
	}
	r.fin = r.fin || c.Fin
	return nil
}

// Readable reports whether Read would return data or an error.
func (r *Receiver) Readable() bool {
	return len(r.held) > 0 || r.fin || r.read == r.acked+WindowBytes
}

// Read copies buffered bytes to p. It returns io.EOF at the end of the stream,
// and 0, nil if no bytes are buffered. It fails with BAD_REQUEST if a whole
// window was read but not acknowledged, because no more bytes can arrive.
func (r *Receiver) Read(p []byte) (int, error) {
	switch {
	case len(r.held) > 0:
	case r.fin:
		return 0, io.EOF
	case r.read == r.acked+WindowBytes:
		return 0, badRequest("%d bytes were read and not acknowledged: acknowledge some, then read on", WindowBytes)
	}
	n := copy(p, r.held)
	r.held = r.held[n:]
	if len(r.held) == 0 {
		r.held = nil
	}
	r.read += uint64(n)
	return n, nil
}

// Ack records that the application no longer needs the bytes below offset to.
// It fails with BAD_REQUEST if they have not all been read.
func (r *Receiver) Ack(to uint64) error {
	if to > r.read {
		return badRequest("byte %d cannot be acknowledged, only %d were read", to, r.read)
	}
	r.acked = max(r.acked, to)
	return nil
}

// AckedOffset returns the offset of the first unacknowledged byte.
func (r *Receiver) AckedOffset() uint64 { return r.acked }

// ReadOffset returns the offset of the first unread byte.
func (r *Receiver) ReadOffset() uint64 { return r.read }

// ExpectedOffset returns the offset of the next byte expected from the peer.
func (r *Receiver) ExpectedOffset() uint64 { return r.next }

// Finished reports whether the end of the stream was received.
func (r *Receiver) Finished() bool { return r.fin }

// TakeDueAck returns the acknowledgement to send, if one is due, and records it as
// sent. Acknowledgements are batched: see ackEvery.
func (r *Receiver) TakeDueAck() (to uint64, due bool) {
	if r.acked < r.ackSent+ackEvery {
		return 0, false
	}
	r.ackSent = r.acked
	return r.acked, true
}

// TakeAck returns the current acknowledgement, with which a new connection begins.
func (r *Receiver) TakeAck() uint64 {
	r.ackSent = r.acked
	return r.acked
}
