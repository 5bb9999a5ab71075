package streams

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// follower is the connection that follows a stream, with what it has sent and got.
type follower struct {
	conn Conn

	inbox     []message // the messages that are not taken yet, with rising numbers
	inboxCost int
	last      uint64 // the number of the last message that has arrived

	sent      uint64      // the last piece that was sent, or that the client had when it came
	inFlight  []sentFrame // the frames with pieces that the client has not acknowledged, oldest first
	isPaused  bool
	toldTaken uint64
	toldEnd   bool
}

type message struct {
	number uint64
	piece  wire.StreamPiece
}

type sentFrame struct {
	lastPiece uint64
	cost      int
}

var errWindowExceeded = wire.Errorf(
	wire.Code_BAD_REQUEST,
	"a client must wait while %d bytes of a stream's messages are not taken",
	wire.StreamInputWindow,
)

// Receive handles a frame that a tab has sent on a connection. It fails if the client has ignored its window, and the
// caller must then end the connection. To a tab, the stream of another tab does not exist (P7).
func (t *Table) Receive(from Conn, tab wire.Tab, in *wire.StreamInput) error {
	s := t.byID[in.GetStream()]
	if s == nil || s.record.Client() != tab {
		send(from, &wire.StreamOutput{Stream: in.GetStream(), End: endUnknown, Released: true})
		return nil
	}
	if s.follower == nil || s.follower.conn != from {
		t.unfollow(s)
		s.follower = &follower{conn: from}
		s.isAbandoned = false
	}
	t.acknowledge(s, in.GetReceived())
	s.follower.isPaused = in.GetPaused()
	if in.GetLeave() {
		s.releaseAs(&wire.StreamEnd{
			Reason:  wire.StreamEnd_REASON_CANCELLED,
			Code:    wire.Code_CANCELLED,
			Message: in.GetText(),
			Status:  in.GetStatus(),
		})
	}
	return s.queueMessage(message{in.GetNumber(), in.GetMessage()})
}

// queueMessage keeps a message for its hook, unless it is a repeat or the stream has closed.
func (s *stream) queueMessage(m message) error {
	f := s.follower
	expected := max(f.last, s.record.GetTaken()) + 1
	switch {
	case m.number < expected, s.record.GetEnd() != nil, s.release != nil:
	case f.inboxCost >= wire.StreamInputWindow:
		return errWindowExceeded
	case m.number > expected:
		s.releaseAs(endHole)
	default:
		f.inbox = append(f.inbox, m)
		f.inboxCost += m.piece.Cost()
		f.last = m.number
		f.conn.CountMemory(m.piece.Cost())
	}
	return nil
}

// dropTakenMessages frees the messages that have taken effect, or never will because the stream has closed.
func (s *stream) dropTakenMessages() {
	f := s.follower
	isSettled := func(m *message) bool { return m.number <= s.record.GetTaken() || s.record.GetEnd() != nil }
	for f != nil && len(f.inbox) > 0 && isSettled(&f.inbox[0]) {
		cost := f.inbox[0].piece.Cost()
		f.inboxCost -= cost
		f.conn.CountMemory(-cost)
		f.inbox[0] = message{}
		f.inbox = f.inbox[1:]
	}
}

// Disconnect forgets a connection that has ended, with its waiting messages. The client sends those again.
func (t *Table) Disconnect(conn Conn, now time.Duration) {
	for _, s := range t.streams {
		if s.follower != nil && s.follower.conn == conn {
			t.unfollow(s)
			s.absentSince = now
			s.isAbandoned = s.record.GetParked()
		}
	}
}

func (t *Table) unfollow(s *stream) {
	f := s.follower
	if f == nil {
		return
	}
	for _, frame := range f.inFlight {
		t.addUnacknowledged(f.conn, -frame.cost)
	}
	f.conn.CountMemory(-f.inboxCost)
	s.follower = nil
}

// HasMessagesOf reports whether a message of the connection waits for its hook.
func (t *Table) HasMessagesOf(conn Conn) bool {
	for _, s := range t.streams {
		if s.follower != nil && s.follower.conn == conn && len(s.follower.inbox) > 0 {
			return true
		}
	}
	return false
}
