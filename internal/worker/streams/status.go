package streams

// Status describes the byte streams of a session at one moment. Tests wait on it.
type Status struct {
	Stopped bool // the handlers are stopped for a move
	HasLost bool // the table remembers a stream that it has ended, and that the client might try to open again
	Streams []Progress
}

// Progress is the state of one byte stream.
type Progress struct {
	Number   uint64 // the number that the client has given the stream
	Read     uint64 // bytes that the handler has read
	Writable int    // bytes that the handler can write without waiting
}

// Status returns the status of a session's streams, which are in no order.
func (t *Table) Status(session string) (s Status) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.of[session]
	if e == nil {
		return s
	}
	s.Stopped, s.HasLost = e.migration != 0, len(e.lost) > 0
	for key, st := range e.byKey {
		st.mu.Lock()
		s.Streams = append(s.Streams, Progress{key.id, st.in.ReadOffset(), st.out.WritableBytes()})
		st.mu.Unlock()
	}
	return s
}

// Running returns the number of handlers that have not returned.
func (t *Table) Running() int { return int(t.running.Load()) }
