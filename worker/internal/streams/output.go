package streams

import (
	"iter"

	"github.com/baton-cluster/baton/internal/wire"
)

// Pieces yields the committed pieces of a stream's list in order, beginning with the given number. It stops early if
// the next piece cannot be read yet.
type Pieces func(list string, first uint64) iter.Seq[wire.StreamPiece]

// Deliver sends each follower what it lacks of the committed state, as far as flow control allows (B2). It reports
// whether a piece could not be read, and the caller must then try again soon.
//
// The streams of one connection share a window, so they send one frame each in turn.
func (t *Table) Deliver(read Pieces) (isIncomplete bool) {
	t.deliveries++
	for hasSent := true; hasSent; {
		hasSent = false
		for i := range t.streams {
			s := t.streams[(i+t.deliveries)%len(t.streams)]
			if !t.hasOutput(s) {
				continue
			}
			if t.sendFrame(s, read) {
				hasSent = true
			} else {
				isIncomplete = true
			}
		}
	}
	return isIncomplete
}

// hasOutput reports whether there is a frame for a stream's follower. There is none while the stream's messages are about
// to be deleted. This matters after a restore, when the stream's state may be older than what its client has seen.
func (t *Table) hasOutput(s *stream) bool {
	f := s.follower
	if f == nil || s.isLosingList() {
		return false
	}
	owesAck := f.toldTaken < s.record.GetTaken()
	owesEnd := s.isAtEnd() && !f.toldEnd
	return owesAck || owesEnd || t.maySendPieces(s)
}

func (t *Table) maySendPieces(s *stream) bool {
	f := s.follower
	return f.sent < s.list.GetLast() && !f.isPaused && t.unacknowledged[f.conn] < wire.StreamOutputWindow
}

// isAtEnd reports whether the stream has closed, and all its pieces were sent to its follower.
func (s *stream) isAtEnd() bool {
	return s.record.GetEnd() != nil && s.follower.sent >= s.list.GetLast()
}

// sendFrame sends a stream's next frame. It reports false if the frame would be empty, because no piece could be read.
func (t *Table) sendFrame(s *stream, read Pieces) bool {
	f := s.follower
	out := &wire.StreamOutput{Stream: s.id, Taken: s.record.GetTaken(), AckWanted: s.savesSpace || f.sent < s.trimUpTo}
	if t.maySendPieces(s) {
		out.First = f.sent + 1
		cost := 0
		for piece := range read(s.listName, out.First) {
			out.Pieces = append(out.Pieces, piece)
			f.sent++
			cost += piece.Cost()
			if f.sent == s.list.GetLast() || cost >= wire.StreamPieceBytesMax {
				break
			}
		}
		if cost > 0 {
			f.inFlight = append(f.inFlight, sentFrame{f.sent, cost})
			t.addUnacknowledged(f.conn, cost)
		}
	}
	if s.isAtEnd() {
		out.End = s.clientEnd()
	}
	if len(out.Pieces) == 0 && out.End == nil && out.Taken == f.toldTaken {
		return false
	}
	f.toldTaken, f.toldEnd = out.Taken, out.End != nil
	send(f.conn, out)
	return true
}

// acknowledge notes that a stream's client has the pieces up to a number. The client has also acknowledged the pieces
// that the list no longer has, whatever it says now.
func (t *Table) acknowledge(s *stream, received uint64) {
	f := s.follower
	last := max(s.list.GetLast(), f.sent) // a shed stream has no list
	s.received = max(s.received, min(received, last), s.list.First()-1)
	f.sent = max(f.sent, s.received)
	for len(f.inFlight) > 0 && f.inFlight[0].lastPiece <= s.received {
		t.addUnacknowledged(f.conn, -f.inFlight[0].cost)
		f.inFlight = f.inFlight[1:]
	}
}

func (t *Table) addUnacknowledged(conn Conn, cost int) {
	t.unacknowledged[conn] += cost
	if t.unacknowledged[conn] == 0 {
		delete(t.unacknowledged, conn)
	}
}
