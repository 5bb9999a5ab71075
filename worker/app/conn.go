package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

const (
	// helloTimeout bounds the wait for an app's first message.
	helloTimeout = 5 * time.Second
	// farewellTimeout bounds the attempt to tell an app why its connection ends.
	farewellTimeout = time.Second
	// queuedMax bounds the messages that wait to be written to an app's WebSocket. Further senders block.
	queuedMax = 64
	// batchBytes limits how many queued messages to an app share one WebSocket message: none is added once the
	// WebSocket message has this size.
	batchBytes = 256 << 10
)

var errAppLost = wire.Errorf(wire.Code_NO_APP, "the connection to the app has ended")

// conn is the connection of one app.
type conn struct {
	ws        *websocket.Conn
	tokenHash []byte
	prefix    string // the app's token covers the session ids that begin with this prefix
	types     manifest
	serves    []string // the prefixes of the session ids that the app serves, such as "cart:"
	processID string
	language  string // of the app's code, for the examples in errors
	process   *process
	since     time.Time
	seed      uint64 // random; determines which sessions rendezvous hashing gives to this app
	log       *slog.Logger

	ctx     context.Context // ends with the connection; its cause is the reason
	end     context.CancelCauseFunc
	out     chan []byte   // encoded messages that wait to be written to the app
	leaving atomic.Bool   // the app has announced that it wants no more work; set under mu
	left    chan struct{} // closed when leaving is set
	// fullAt is when the app last refused to host a room for lack of memory, in Unix nanoseconds.
	fullAt atomic.Int64
	pulse  pulse
	pinger pinger
	turns  turns
	queue  runQueue

	mu      sync.Mutex
	lastID  uint64
	pending map[uint64]*exchange
	// rooms has the pending exchanges in which the app hosts a session's room, by session id.
	rooms map[string]*exchange
}

// typeServing returns the app's handlers for the session type typ. It returns nil if the app does not have that type,
// or if the app's token does not cover the session's id.
func (c *conn) typeServing(typ, session string) *sessionType {
	if !strings.HasPrefix(session, c.prefix) {
		return nil
	}
	return c.types[typ]
}

// hosts reports whether this app hosts the session's room, which means that it handles the session's signals and ticks.
func (c *conn) hosts(session string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.rooms[session] != nil
}

// isFull reports whether the app has recently refused a room for lack of memory.
func (c *conn) isFull() bool { return time.Since(time.Unix(0, c.fullAt.Load())) < 5*hostRetry }

// exchange is one request to an app that has not ended yet: the run of a handler, an attempt of a task, or the hosting
// of a room. All messages about the request, in both directions, carry the exchange's id.
type exchange struct {
	conn *conn
	id   uint64
	// room is the session's id if the request is to host that session's room. Otherwise it is empty.
	room string
	// in receives the app's messages for this exchange. For a handler or a task its capacity is two: one message that
	// awaits the node's response, such as a read, and the result. A room has a larger buffer.
	in        chan *message
	started   atomic.Bool     // the app has reported that the handler or task begins
	nextHello <-chan struct{} // closed if the app's process connects again after the exchange began
}

// begin gives the request an id, and queues it for the app. It returns the request's exchange, which the caller must
// close. It returns nil and no error if the connection has ended or the app is leaving, so that the caller can choose
// another app. A leaving app still gets the runs of the sessions whose rooms it hosts, so that it can save their
// memory.
func (c *conn) begin(ctx context.Context, r *request) (*exchange, error) {
	c.mu.Lock()
	isRunOfHostedRoom := r.Type == "run" && c.rooms[r.Session] != nil
	isAccepted := !c.leaving.Load() || isRunOfHostedRoom
	if !isAccepted || c.ctx.Err() != nil {
		c.mu.Unlock()
		return nil, nil
	}
	c.lastID++
	x := &exchange{conn: c, id: c.lastID, in: make(chan *message, 2), nextHello: c.process.nextHello()}
	c.pending[x.id] = x
	if r.Type == kindRoom {
		x.room, x.in, c.rooms[r.Session] = r.Session, make(chan *message, 2*(roomSignalsMax+roomCallsMax)), x
	}
	c.mu.Unlock()
	r.ID = x.id
	data, err := encode(r)
	if err != nil {
		x.close()
		return nil, wire.Errorf(wire.Code_BAD_PAYLOAD, "a key or alarm with the prefix %s does not hold JSON: %w", wire.AppPrefix, err)
	}
	c.send(ctx, data)
	return x, nil
}

// send queues an encoded message. It blocks while the queue is full, until ctx or the connection ends.
func (c *conn) send(ctx context.Context, data []byte) {
	select {
	case c.out <- data:
	case <-c.ctx.Done():
	case <-ctx.Done():
	}
}

// errInterrupted ends the wait for an app's handler when the session is moving and the move cannot wait any longer. The
// session's next owner runs the request again.
var errInterrupted = wire.Errorf(wire.Code_RETRY, "the session moves: retry at its next owner")

// limits holds the channels that end the wait for an app's response early: interrupted for a move that cannot wait, and
// timeIsUp for the handler's time limit. Either channel may be nil.
type limits struct {
	interrupted <-chan struct{}
	timeIsUp    <-chan time.Time
}

// receive returns the app's next message. It fails with errAppLost, errInterrupted, handler.ErrTimeLimit, or the cause of ctx.
func (x *exchange) receive(ctx context.Context, l limits) (*message, error) {
	select {
	case m := <-x.in:
		return m, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-l.interrupted:
		return nil, errInterrupted
	case <-l.timeIsUp:
		return nil, handler.ErrTimeLimit
	case <-x.conn.ctx.Done():
	}
	select {
	case m := <-x.in: // the app has responded before it closed the connection
		return m, nil
	default:
		return nil, errAppLost
	}
}

// close ends the exchange. If the app has not sent its result yet, close tells the app to cancel the request. It never
// blocks.
func (x *exchange) close() {
	if c := x.conn; c.remove(x.id) != nil {
		select {
		case c.out <- encodeNotice(notice{Type: "cancel", ID: x.id}):
		default: // the app is behind, and must not block the session; its result will be ignored
		}
	}
}

// cancel is close, but waits until the message "cancel" is queued. It is for a task that waits for a response, and that
// the app would otherwise keep in its memory.
func (x *exchange) cancel() {
	if x.conn.remove(x.id) != nil {
		x.conn.notify(notice{Type: "cancel", ID: x.id})
	}
}

// remove removes and returns a pending exchange, or returns nil.
func (c *conn) remove(id uint64) *exchange {
	c.mu.Lock()
	defer c.mu.Unlock()
	x := c.pending[id]
	if x != nil {
		c.forget(x)
	}
	return x
}

// forget removes a pending exchange. c.mu is held.
func (c *conn) forget(x *exchange) {
	delete(c.pending, x.id)
	if c.rooms[x.room] == x {
		delete(c.rooms, x.room)
	}
	c.reportIfDrained()
}

// reportIfDrained sends the message "drained" if the app has announced that it is leaving and none of its requests is
// pending. The app may then close the connection. c.mu is held.
func (c *conn) reportIfDrained() {
	if c.leaving.Load() && len(c.pending) == 0 {
		go c.notify(notice{Type: "drained"})
	}
}

// notify queues a notice for the app. It blocks while the queue is full, until the connection ends.
func (c *conn) notify(n notice) { c.send(c.ctx, encodeNotice(n)) }

// notifyLater queues a notice for the app, and never blocks. If the queue is full, a goroutine queues the notice later,
// so newer messages may overtake the notice.
func (c *conn) notifyLater(n notice) {
	select {
	case c.out <- encodeNotice(n):
	default:
		go c.notify(n)
	}
}

func encodeNotice(n notice) []byte {
	data, _ := encode(n) // a notice has no raw JSON
	return data
}

// writeMessages writes queued messages to the app until the connection ends. Messages that are in the queue at the same
// time are sent as one JSON array, in one WebSocket message.
func (c *conn) writeMessages() {
	var frame []byte
	for {
		select {
		case data := <-c.out:
			frame = append(append(frame[:0], '['), data...)
		case <-c.ctx.Done():
			return
		}
		for len(c.out) > 0 && len(frame) < batchBytes {
			frame = append(append(frame, ','), <-c.out...)
		}
		// The write needs no timeout: an app that does not read answers no pings, so checkPulse ends its connection.
		if err := c.ws.Write(context.Background(), websocket.MessageText, append(frame, ']')); err != nil {
			c.end(err)
		}
		if cap(frame) > 2*batchBytes {
			frame = nil
		}
	}
}

// readFrame reads the next WebSocket message, which is a JSON array, and returns the protocol messages in it.
func (c *conn) readFrame(ctx context.Context) ([]message, error) {
	kind, r, err := c.ws.Reader(ctx)
	if err != nil {
		return nil, err
	}
	frame, err := io.ReadAll(io.LimitReader(r, frameBytesMax+1))
	switch {
	case err != nil:
		return nil, err
	case len(frame) > frameBytesMax:
		c.end(wire.Errorf(wire.Code_FRAME_TOO_LARGE, "a WebSocket message has at most %d bytes", frameBytesMax))
		_, _ = io.Copy(io.Discard, r) // closeWithCause ends this read after farewellTimeout at most
		return nil, context.Cause(c.ctx)
	case kind != websocket.MessageText:
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "a WebSocket message must be text")
	}
	return parseFrame(frame)
}

// readHello reads the app's first message, the "hello", and stores the app's session types and process id in c. It
// fails if the hello is late or invalid, or if the app's token covers none of the app's types.
func (c *conn) readHello() error {
	late := time.AfterFunc(helloTimeout, func() {
		c.end(wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "no hello arrived within %v", helloTimeout))
	})
	defer late.Stop()
	messages, err := c.readFrame(context.Background())
	if err != nil {
		return err
	}
	if len(messages) == 0 || messages[0].Type != "hello" {
		return wire.Errorf(wire.Code_BAD_REQUEST, "the first message must be a hello")
	}
	hello := &messages[0]
	if c.types, err = parseManifest(hello.Types); err != nil {
		return err
	}
	if c.serves = c.types.prefixesWithin(c.prefix); len(c.serves) == 0 {
		return wire.Errorf(
			wire.Code_PERMISSION_DENIED,
			"the token covers only ids with the prefix %q, and the app serves no such session type",
			c.prefix,
		)
	}
	c.processID = wire.Clip(hello.Process, labelBytesMax)
	c.language = wire.Clip(hello.Language, labelBytesMax)
	c.log = c.log.With("app", wire.Clip(hello.Name, labelBytesMax), "version", wire.Clip(hello.Version, labelBytesMax))
	if len(c.serves) < len(c.types) {
		c.log.Warn("the app's token does not cover all of its session types", "prefix", c.prefix)
	}
	return c.handleMessages(messages[1:])
}

// readMessages handles the app's messages until the connection ends or the app violates the protocol.
func (c *conn) readMessages() error {
	for {
		messages, err := c.readFrame(context.Background())
		if err = cmp.Or(err, c.ctx.Err()); err == nil {
			c.pulse.hear()
			err = c.handleMessages(messages)
		}
		if err != nil {
			return err
		}
	}
}

func (c *conn) handleMessages(messages []message) error {
	for _, m := range messages { // a copy, so that a waiting message does not keep the whole list
		if err := c.handleMessage(&m); err != nil {
			return err
		}
	}
	return nil
}

func (c *conn) handleMessage(m *message) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	x := c.pending[m.ID]
	switch m.Type {
	case "leaving":
		if !c.leaving.Swap(true) {
			close(c.left)
			c.reportIfDrained()
		}
		return nil
	case "usage":
		c.turns.addUsage(m.Account, time.Duration(min(m.US, uint64(time.Hour/time.Microsecond)))*time.Microsecond)
		return nil
	case "started", "result", "miss", "busy", "emit", "checkpoint", "send", "read", "signals", "mark", "call",
		"steps", "step", "commit", "wait":
	default:
		return wire.Errorf(wire.Code_BAD_REQUEST, "unexpected message of type %q", wire.Clip(m.Type, labelBytesMax))
	}
	switch {
	case m.ID == 0 || m.ID > c.lastID:
		return wire.Errorf(wire.Code_BAD_REQUEST, "the message %q has the id %d, which the node has not sent", m.Type, m.ID)
	case x == nil: // the node has cancelled the exchange
	case m.Type == "started":
		x.started.Store(true)
	case m.Type == "signals" && len(x.in) >= roomSignalsMax: // the node cannot keep up, and drops the signals
	case len(x.in) == cap(x.in):
		return wire.Errorf(
			wire.Code_BAD_REQUEST,
			"a task must wait for the ack, and a read for its page, before the next message with the same id",
		)
	default:
		x.in <- m
		if m.Type == "result" || m.Type == "miss" || m.Type == "busy" {
			c.forget(x)
		}
	}
	return nil
}

// closeWithCause closes the WebSocket after c.ctx has ended. If the cause is a typed error, it first sends
// the error to the app, and gives the app time to close its end. A socket that is closed while the app still sends
// resets the connection, and the app may then lose the error (RFC 9112, section 9.6).
func (c *conn) closeWithCause(appClosed <-chan struct{}) {
	if e, ok := errors.AsType[*wire.Error](context.Cause(c.ctx)); ok {
		ctx, cancel := context.WithTimeout(context.Background(), farewellTimeout)
		defer cancel()
		data := encodeNotice(notice{Type: "error", Code: e.Code.Label(), Message: e.Message})
		_ = c.ws.Write(ctx, websocket.MessageText, fmt.Appendf(nil, "[%s]", data))
		select {
		case <-appClosed:
		case <-ctx.Done():
		}
	}
	_ = c.ws.CloseNow()
}

// discardMessages reads until the WebSocket closes.
func (c *conn) discardMessages() {
	for {
		_, r, err := c.ws.Reader(context.Background())
		if err == nil {
			_, err = io.Copy(io.Discard, r)
		}
		if err != nil {
			return
		}
	}
}
