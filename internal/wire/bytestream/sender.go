package bytestream

// Sender is the sending end of one direction. Its zero value begins at 0.
type Sender struct {
	// Invariant: acked <= sent <= acked+len(kept), and len(kept) <= WindowBytes.
	// kept holds the bytes from acked on; the bytes from sent on have not been
	// sent on the current connection.
	acked, sent uint64
	kept        []byte
	fin         bool // nothing follows kept
	finSent     bool // on the current connection
}

// NewSender returns a Sender that resumes an earlier Sender's stream. It takes
// ownership of kept, the bytes from acked on, and resends them all.
func NewSender(acked uint64, kept []byte, fin bool) Sender {
	return Sender{acked: acked, sent: acked, kept: kept, fin: fin}
}

// WritableBytes returns how many bytes Write would accept now.
func (s *Sender) WritableBytes() int {
	if s.fin {
		return 0
	}
	return WindowBytes - len(s.kept)
}

// Write buffers as much of p as fits, and returns the number of bytes.
func (s *Sender) Write(p []byte) int {
	n := min(len(p), s.WritableBytes())
	s.kept = append(s.kept, p[:n]...)
	return n
}

// Finish marks the end of the stream.
func (s *Sender) Finish() { s.fin = true }

// Finished reports whether Finish was called.
func (s *Sender) Finished() bool { return s.fin }

// AckedOffset returns the offset of the first byte that the remote application has
// not acknowledged.
func (s *Sender) AckedOffset() uint64 { return s.acked }

// EndOffset returns the offset of the next Write.
func (s *Sender) EndOffset() uint64 { return s.acked + uint64(len(s.kept)) }

// UnackedBytes returns the bytes from AckedOffset on. They are valid until the next call.
func (s *Sender) UnackedBytes() []byte { return s.kept }

// NextChunk returns the next chunk to send, if any. Its data is valid until the next
// call.
func (s *Sender) NextChunk() (Chunk, bool) {
	rest := s.kept[s.sent-s.acked:]
	if len(rest) == 0 && (!s.fin || s.finSent) {
		return Chunk{}, false
	}
	c := Chunk{Offset: s.sent, Data: rest[:min(len(rest), ChunkBytesMax)]}
	s.sent += uint64(len(c.Data))
	if s.fin && s.sent == s.EndOffset() {
		c.Fin, s.finSent = true, true
	}
	return c, true
}

// Ack drops the bytes below offset to, which the peer has acknowledged. It
// fails with BAD_REQUEST if to is beyond EndOffset.
func (s *Sender) Ack(to uint64) error {
	if to > s.EndOffset() {
		return badRequest("byte %d was acknowledged, and only %d were sent", to, s.EndOffset())
	}
	if to <= s.acked {
		return nil
	}
	s.kept = s.kept[to-s.acked:]
	if len(s.kept) == 0 {
		s.kept = nil
	}
	s.acked, s.sent = to, max(s.sent, to)
	return nil
}

// Rewind restarts sending at offset from, for a new connection. It fails with
// BAD_REQUEST if from is below AckedOffset or beyond EndOffset.
func (s *Sender) Rewind(from uint64) error {
	if from < s.acked || from > s.EndOffset() {
		return badRequest("offset %d was requested, but only bytes %d to %d are kept", from, s.acked, s.EndOffset())
	}
	s.sent, s.finSent = from, false
	return nil
}
