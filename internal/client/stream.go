package client

import (
	"cmp"
	"context"
	"io"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/topic"
)

// Stream is the client's end of a stream; see baton.ClientStream. It is safe for concurrent use.
type Stream struct {
	runner *runner
	state  streamState // guarded by runner.mu
}

var (
	errInputEnded   = wire.Errorf(wire.Code_STREAM_ENDED, "this client has ended its messages, so it can send no more")
	errStreamDone   = wire.Errorf(wire.Code_STREAM_ENDED, "the stream has closed, so nothing more can be sent")
	errStreamClosed = wire.Errorf(wire.Code_STREAM_ENDED, "this client has closed the stream")
)

// OpenStream opens a stream, and returns when its open hook has taken effect. It fails like Call. ctx bounds only
// the opening; see EndWith.
func (s *Session) OpenStream(ctx context.Context, name string, argument []byte) (*Stream, error) {
	if !topic.IsName(name) {
		return nil, badRequest("the name of a stream has 1 to %d letters, digits, or any of _.-", topic.NameBytesMax)
	}
	reply, err := s.Call(ctx, wire.StreamOpenPrefix+name, argument)
	if err != nil {
		return nil, err
	}
	st := &Stream{runner: &s.runner, state: streamState{id: string(reply.Payload)}}
	s.do(func(time.Duration) { s.machine.followStream(&st.state) })
	return st, nil
}

// EndWith cancels the stream when ctx ends, without waiting for its messages. It must be called at most once.
func (st *Stream) EndWith(ctx context.Context) {
	s := &st.state
	cancel := func(time.Duration) {
		why := wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the context that opened the stream has ended").WithCause(ctx.Err())
		st.runner.machine.leaveStream(s, why)
	}
	st.runner.do(func(time.Duration) {
		if !s.isOver {
			s.stopWatching = context.AfterFunc(ctx, func() { st.runner.do(cancel) })
		}
	})
}

// ID returns the id under which handlers know the stream.
func (st *Stream) ID() string { return st.state.id }

// await calls the callback as an event of the session's machine, now and after each change of the stream, until it
// reports true. It fails if ctx ends first.
func (st *Stream) await(ctx context.Context, try func(now time.Duration) bool) error {
	for ctx.Err() == nil {
		var changed chan struct{}
		st.runner.do(func(now time.Duration) {
			if try(now) {
				return
			}
			if st.state.changed == nil {
				st.state.changed = make(chan struct{})
			}
			changed = st.state.changed
		})
		if changed == nil {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the context has ended while this call waited").WithCause(ctx.Err())
}

// Send queues a message, which the caller must not modify afterwards. It blocks while the stream's window is full.
func (st *Stream) Send(ctx context.Context, message wire.StreamPiece) error {
	refusal := message.CheckInput()
	if refusal != nil {
		return refusal
	}
	s := &st.state
	err := st.await(ctx, func(now time.Duration) bool {
		if refusal = s.checkSend(); refusal != nil {
			return true
		}
		if s.untakenCost >= wire.StreamInputWindow {
			return false
		}
		st.runner.machine.submitMessage(now, s, message)
		return true
	})
	return cmp.Or(err, refusal)
}

// checkSend returns why the stream takes no further message, or nil.
func (s *streamState) checkSend() error {
	switch {
	case s.err != nil:
		return s.err
	case s.isOver:
		return errStreamDone
	case s.discards:
		return errStreamClosed
	case s.inputEnded:
		return errInputEnded
	}
	return nil
}

// CloseSend ends the client's messages. It does not block, and does nothing if no message can be sent anyway.
func (st *Stream) CloseSend() {
	st.runner.do(func(now time.Duration) {
		if s := &st.state; s.checkSend() == nil {
			s.inputEnded = true
			st.runner.machine.submitMessage(now, s, wire.NewStreamPiece(wire.StreamInputEnd, nil, false))
			s.notify()
		}
	})
}

// Recv returns the next whole message. After the last, it returns io.EOF or the error with which the stream has closed.
func (st *Stream) Recv(ctx context.Context) (message wire.StreamPiece, end error) {
	s := &st.state
	err := st.await(ctx, func(time.Duration) bool {
		switch {
		case s.discards:
			end = errStreamClosed
		case len(s.unread) > 0:
			message, s.unread[0] = s.unread[0], nil
			s.unread = s.unread[1:]
			s.unreadCost -= message.Cost()
			if s.updatePause() {
				st.runner.machine.reportStream(s)
			}
		case s.isOver:
			end = cmp.Or(s.err, io.EOF)
		default:
			return false
		}
		return true
	})
	return message, cmp.Or(err, end)
}

// Close discards all unread and further messages, waits until the client's own messages are taken, and closes the
// stream. It returns when the session has committed that. If ctx ends first, or wire.StreamAbsenceMax passes, Close
// fails, and the stream closes without the messages that are not taken by then. It also fails if the stream has closed
// for another reason before all messages were taken.
func (st *Stream) Close(ctx context.Context) error {
	s, machine := &st.state, st.runner.machine
	limited, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer st.runner.cfg.Clock.AfterFunc(wire.StreamAbsenceMax, func() { cancel(context.DeadlineExceeded) }).Stop()
	st.runner.do(func(time.Duration) {
		s.discards, s.unread, s.unreadCost = true, nil, 0
		if s.updatePause() {
			machine.reportStream(s)
		}
		s.notify()
	})
	var dropped error
	err := st.await(limited, func(time.Duration) bool {
		if s.isOver && s.hasUntakenMessage() {
			dropped = cmp.Or(s.err, error(errStreamDone))
		}
		return len(s.untaken) == 0 || s.isOver
	})
	st.runner.do(func(time.Duration) { machine.leaveStream(s, errStreamClosed) })
	if err == nil {
		err = st.await(limited, func(time.Duration) bool { return s.isGone })
	}
	if err != nil {
		return wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the session has not confirmed the end of the stream in time").
			WithCause(context.Cause(limited))
	}
	return dropped
}

// hasUntakenMessage reports whether a message other than the end of the messages has not taken effect, as far as the
// client knows.
func (s *streamState) hasUntakenMessage() bool {
	return len(s.untaken) > 0 && s.untaken[0].piece.Format() != wire.StreamInputEnd
}
