package testengine

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/client"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// stream is a tab's end of a stream. It reads each message at once, so it is never too slow.
type stream struct {
	number   uint64
	recorder *recorder
	client   *client.Stream // set by open
	isClosed atomic.Bool    // by the test
}

// addStream adds the stream of a command "open_stream", and returns the action that opens it. The reply is its id.
func (c *cluster) addStream(t *tab, cmd *command) action {
	s := &stream{number: cmd.Stream, recorder: c.recorder}
	c.streams[cmd.Stream] = s
	return func(ctx context.Context) ([]byte, error) {
		member, err := t.joinAsMember(ctx)
		if err != nil {
			return nil, err
		}
		if s.client, err = member.OpenStream(ctx, cmd.Name, cmd.Input); err != nil {
			return nil, err
		}
		c.jobs.Go(func() { s.receive(c.ctx) })
		return json.Marshal(s.client.ID())
	}
}

// receive reports the stream's messages, and then its end.
func (s *stream) receive(ctx context.Context) {
	message, err := s.client.Recv(ctx)
	for ; err == nil; message, err = s.client.Recv(ctx) {
		e := event{Type: "stream_message", Stream: s.number, Value: message.Payload()}
		switch message.Format() {
		case wire.StreamText:
			e.Value = appendJSON(nil, string(message.Payload()))
		case wire.StreamBinary:
			e.Format = "bytes"
			e.Value = appendJSON(nil, message.Payload())
		}
		s.recorder.add(e)
	}
	if errors.Is(err, io.EOF) || s.isClosed.Load() {
		err = nil
	}
	s.recorder.add(event{Type: "stream_closed", Stream: s.number, Error: newErrorBody(err)})
}

// execute runs a command on a stream that was opened.
func (s *stream) execute(ctx context.Context, cmd *command) error {
	switch cmd.Op {
	case "send_stream":
		message, err := decodeMessage(cmd.Format, cmd.Input)
		if err != nil {
			return err
		}
		return s.client.Send(ctx, message)
	case "end_stream":
		s.client.CloseSend()
		return nil
	case "close_stream":
		s.isClosed.Store(true)
		return s.client.Close(ctx)
	}
	return errUnknownOp(cmd)
}

// decodeMessage converts a message from the form that it has in a run of the app protocol.
func decodeMessage(format string, input json.RawMessage) (wire.StreamPiece, error) {
	switch format {
	case "text":
		var text string
		err := json.Unmarshal(input, &text)
		return wire.NewStreamPiece(wire.StreamText, []byte(text), false), err
	case "bytes":
		var payload []byte
		err := json.Unmarshal(input, &payload)
		return wire.NewStreamPiece(wire.StreamBinary, payload, false), err
	}
	return wire.NewStreamPiece(wire.StreamJSON, input, false), nil
}

// postponedPause exceeds the longest pause after which the node runs a postponed message again.
const postponedPause = 300 * time.Millisecond

// postponed holds back the messages whose hooks have answered "later", until the test or a commit may have changed that
// answer. Otherwise a cluster with such a message would never settle, and an advance would run the hook four times for
// each second. It is safe for concurrent use.
type postponed struct {
	clock env.Clock // the node's

	mu      sync.Mutex
	streams map[string]bool // by id
	dueBy   time.Duration   // when the messages that were released last have run again
}

// runMessage calls run, unless the stream's message is held.
func (p *postponed) runMessage(stream string, run func() ([]byte, error)) ([]byte, error) {
	p.mu.Lock()
	isHeld := p.streams[stream]
	p.mu.Unlock()
	if isHeld {
		return nil, handler.ErrLater
	}
	reply, err := run()
	if errors.Is(err, handler.ErrLater) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.streams[stream] = true
	}
	return reply, err
}

// release lets each held message run once more.
func (p *postponed) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.streams) > 0 {
		clear(p.streams)
		p.dueBy = p.clock.Now() + postponedPause
	}
}

// isReleasing reports whether a released message may not have run yet.
func (p *postponed) isReleasing() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.clock.Now() < p.dueBy
}
