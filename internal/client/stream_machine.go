package client

import (
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// streamState is the client's side of one stream, without any IO. worker/internal/streams/DESIGN.md has the protocol.
type streamState struct {
	id string
	// changed is closed at the next change for which a goroutine may wait. It is nil while none waits.
	changed chan struct{}
	// stopWatching, if set, removes the stream from the context with which it ends.
	stopWatching func() bool

	// The way up.
	taken       uint64            // the number of messages that have taken effect
	untaken     []outgoingMessage // the messages after those
	untakenCost int
	sent        int // how many of untaken were sent on the present attachment
	sentCost    int
	inputEnded  bool

	// The way down.
	received    uint64 // the number of pieces that have arrived
	unackedCost int    // of the pieces that have arrived since the last frame to the owner
	partial     wire.StreamPiece
	unread      []wire.StreamPiece // whole messages
	unreadCost  int
	isPaused    bool
	discards    bool // the application reads no more

	isOver    bool  // the stream has closed, or the session has ended
	err       error // why, or nil after a clean end
	isLeaving bool  // each frame says leave
	isGone    bool  // the owner has released the stream, or the session has ended
}

type outgoingMessage struct {
	piece  wire.StreamPiece
	sentAt time.Duration
}

func (s *streamState) notify() {
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
}

// finish records that nothing more arrives. The first reason counts.
func (s *streamState) finish(err error) {
	if !s.isOver {
		s.isOver, s.err = true, err
		s.partial = nil
	}
	if s.stopWatching != nil {
		s.stopWatching()
	}
	s.isLeaving = true
	s.notify()
}

// markTaken drops the messages that have taken effect, and reports whether there were any.
func (s *streamState) markTaken(taken uint64) bool {
	before := s.taken
	for s.taken < taken && len(s.untaken) > 0 {
		cost := s.untaken[0].piece.Cost()
		s.untakenCost -= cost
		if s.sent > 0 {
			s.sent--
			s.sentCost -= cost
		}
		s.untaken[0] = outgoingMessage{}
		s.untaken = s.untaken[1:]
		s.taken++
	}
	return s.taken > before
}

// addPieces takes the pieces of a frame that are new, and joins them to messages.
func (s *streamState) addPieces(first uint64, pieces [][]byte) error {
	for i, p := range pieces {
		piece := wire.StreamPiece(p)
		switch number := first + uint64(i); {
		case number <= s.received:
			continue
		case number > s.received+1 || len(piece) == 0:
			return wire.Errorf(wire.Code_STREAM_LOST, "the session has sent piece %d of the stream after piece %d", number, s.received)
		case len(s.partial)+len(piece) > wire.StreamOutputBytesMax+2:
			return wire.Errorf(wire.Code_VALUE_TOO_LARGE, "a message of the stream has more than %d bytes", wire.StreamOutputBytesMax)
		}
		s.received++
		s.unackedCost += piece.Cost()
		message := piece
		if s.partial != nil {
			message = append(s.partial, piece.Payload()...)
			message[0] = piece[0]
		}
		s.partial = nil
		if message.Continues() {
			s.partial = message
		} else if !s.discards {
			s.unread = append(s.unread, message)
			s.unreadCost += message.Cost()
		}
	}
	return nil
}

// updatePause pauses or resumes the stream by the size of its unread messages, and reports whether that is a change.
func (s *streamState) updatePause() bool {
	was := s.isPaused
	s.isPaused = s.unreadCost >= wire.StreamUnreadBytesMax || was && s.unreadCost >= wire.StreamUnreadBytesMax/2
	return s.isPaused != was
}

// nextFrame returns a frame with the stream's state, which acknowledges all pieces.
func (s *streamState) nextFrame() *wire.StreamInput {
	s.unackedCost = 0
	return &wire.StreamInput{Stream: s.id, Received: s.received, Paused: s.isPaused, Leave: s.isLeaving}
}

// streamRoute returns the route for the frames of streams, or nil if they must wait. They do not go to the target of a
// move before the pivot.
func (m *sessionMachine) streamRoute() *route {
	if m.state.frozen() {
		return nil
	}
	return m.serving
}

func (m *sessionMachine) sendStreamFrame(r *route, in *wire.StreamInput) {
	m.out.send(r, &wire.ClientFrame{Kind: &wire.ClientFrame_StreamInput{StreamInput: in}})
}

// followStream begins to follow a stream that a call has opened.
func (m *sessionMachine) followStream(s *streamState) {
	if m.ended != nil {
		s.finish(m.ended)
		s.isGone = true
		return
	}
	m.streams = append(m.streams, s)
	m.reportStream(s)
}

// leaveUnwantedStream closes the stream that a call has opened, if the caller had given up before the reply came.
func (m *sessionMachine) leaveUnwantedStream(p *call, reply []byte) {
	if p.released && strings.HasPrefix(p.method, wire.StreamOpenPrefix) && len(reply) == wire.StreamIDBytes {
		m.followStream(&streamState{id: string(reply), isOver: true, isLeaving: true})
	}
}

// reportStream tells the owner the client's state of a stream. If there is no route, resumeStreams does that later.
func (m *sessionMachine) reportStream(s *streamState) {
	if r := m.streamRoute(); r != nil && !s.isGone {
		m.sendStreamFrame(r, s.nextFrame())
	}
}

// submitMessage gives a message the stream's next number, and sends it when the window allows.
func (m *sessionMachine) submitMessage(now time.Duration, s *streamState, piece wire.StreamPiece) {
	s.untaken = append(s.untaken, outgoingMessage{piece: piece})
	s.untakenCost += piece.Cost()
	m.expediteLookup(now)
	m.sendMessages(now, s)
}

func (m *sessionMachine) sendMessages(now time.Duration, s *streamState) {
	r := m.streamRoute()
	for r != nil && !s.isLeaving && s.sent < min(len(s.untaken), wire.StreamInputMessagesMax) && s.sentCost < wire.StreamInputWindow {
		message := &s.untaken[s.sent]
		message.sentAt = now
		s.sent++
		s.sentCost += message.piece.Cost()
		in := s.nextFrame()
		in.Number, in.Message = s.taken+uint64(s.sent), message.piece
		m.sendStreamFrame(r, in)
		m.out.wakeAt(now + m.cfg.responseTimeout<<m.timeouts/probePart) // for tickOwner
		m.expectPacket(now)
	}
}

// resumeStreams repeats the state and the messages of all streams, for an owner that may lack them.
func (m *sessionMachine) resumeStreams(now time.Duration) {
	for _, s := range m.streams {
		s.sent, s.sentCost = 0, 0
		m.reportStream(s)
		m.sendMessages(now, s)
	}
}

// handleStreamOutput handles a frame of the owner about a stream.
func (m *sessionMachine) handleStreamOutput(now time.Duration, r *route, out *wire.StreamOutput) {
	i := slices.IndexFunc(m.streams, func(s *streamState) bool { return s.id == out.GetStream() })
	if r != m.serving || i < 0 {
		return
	}
	s := m.streams[i]
	defer s.notify()
	if s.markTaken(out.GetTaken()) { // only this shows that the client's frames reach the owner
		m.lastActivity, m.timeouts = now, 0
	}
	wasLeaving := s.isLeaving
	if !s.isOver {
		if err := s.addPieces(out.GetFirst(), out.GetPieces()); err != nil {
			s.finish(err)
		}
	}
	if out.GetEnd() != nil {
		s.finish(out.GetEnd().Err())
	}
	if out.GetReleased() {
		s.isGone = true
		m.streams = slices.Delete(m.streams, i, i+1)
		return
	}
	hasPauseChanged := s.updatePause()
	m.sendMessages(now, s)
	if hasPauseChanged || s.unackedCost >= wire.StreamAckBytes || s.isLeaving != wasLeaving || out.GetAckWanted() && s.unackedCost > 0 {
		m.reportStream(s)
	}
}

// leaveStream closes a stream from this side, without waiting for its messages.
func (m *sessionMachine) leaveStream(s *streamState, why error) {
	if !s.isLeaving {
		s.finish(why)
		m.reportStream(s)
	}
}

// leaveStreams closes all streams, because the client leaves the session.
func (m *sessionMachine) leaveStreams(why error) {
	for _, s := range m.streams {
		m.leaveStream(s, why)
	}
}

// endStreams ends all streams with the error that has ended the session.
func (m *sessionMachine) endStreams(why error) {
	for _, s := range m.streams {
		s.isGone = true
		s.finish(why)
	}
	m.streams = nil
}

// oldestMessageSentAt returns when the oldest message of a stream that is on its way was sent. ok is false if there is
// none.
func (m *sessionMachine) oldestMessageSentAt() (at time.Duration, ok bool) {
	for _, s := range m.streams {
		if s.sent > 0 && !s.isLeaving && (!ok || s.untaken[0].sentAt < at) {
			at, ok = s.untaken[0].sentAt, true
		}
	}
	return at, ok
}
