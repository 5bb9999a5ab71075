package worker

import (
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/topic"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/internal/streams"
)

// streamEvent holds the inputs of a stream's hook. One of its fields is set.
type streamEvent struct {
	opens   *handler.NewStream
	message *streamMessage
	closed  *handler.StreamInfo
}

// prepareStreamOpen turns a client's call into the request for a stream's open hook, if its method asks for that. The
// request stays a call in all else. s.mu is held.
func (s *session) prepareStreamOpen(r *request) {
	if name, ok := strings.CutPrefix(r.method, wire.StreamOpenPrefix); ok && r.event == nil {
		opens := &handler.NewStream{Name: name, InApp: s.w.app.Method(name).Kind != handler.MethodStream, Life: s.act.life}
		r.origin, r.method = handler.FromStream, name
		r.event = &event{inApp: opens.InApp, stream: streamEvent{opens: opens}}
	}
	if r.event == nil {
		return
	}
	connected := map[string]bool{}
	for _, q := range s.members() {
		connected[q.att.tab] = connected[q.att.tab] || !q.att.isDisconnected
	}
	s.updateStreams()
	r.event.stream.opens.Absent = s.streams.Absent(func(tab string) bool { return connected[tab] })
}

// runStreamHook runs the hook of a stream in a transaction, together with the change of the stream's record.
func (w *Worker) runStreamHook(tx *handler.Tx, r *request, payload []byte) ([]byte, error) {
	r.caller.methodExists = w.app.Method(r.method).Kind == handler.MethodStream
	call := handler.Call{Origin: handler.FromStream, Method: r.method, Payload: payload, InApp: r.event.inApp}
	switch e := r.event.stream; {
	case e.opens != nil:
		return w.openStream(tx, call, *e.opens)
	case e.closed != nil:
		call.Stream = &handler.StreamEvent{Hook: handler.StreamClose, Stream: *e.closed}
	default:
		info, err := tx.TakeMessage(e.message.Timer.GetKey(), e.message.Message)
		if err != nil {
			return nil, err
		}
		call.Stream = &handler.StreamEvent{Hook: handler.StreamMessage, Stream: info, Format: e.message.Message.Format()}
		if call.Stream.Format == wire.StreamInputEnd {
			call.Stream.Hook = handler.StreamInputEnd
		}
	}
	_, err := w.app.Invoke(tx, call)
	if err == handler.ErrNoEndHook {
		return nil, nil // only a handler can tell that the answer is complete
	}
	return nil, err
}

// openStream adds a stream's record, runs its open hook, and returns its id.
func (w *Worker) openStream(tx *handler.Tx, call handler.Call, s handler.NewStream) ([]byte, error) {
	if !topic.IsName(s.Name) || s.InApp && !w.app.Hooks().Apps {
		return nil, wire.Errorf(wire.Code_UNKNOWN_METHOD, "this server has no stream %q", s.Name)
	}
	info, givesWay, err := tx.BeginStream(s)
	if err != nil {
		return nil, err
	}
	call.Stream = &handler.StreamEvent{Hook: handler.StreamOpen, Stream: info}
	if _, err := w.app.Invoke(tx, call); err != nil {
		return nil, err
	}
	if givesWay != "" { // after the hook, because the run of an app begins by discarding all changes of items
		tx.ReleaseStream(givesWay, handler.EndGaveWay)
	}
	return []byte(info.ID), nil
}

// aimAtCloseHook fills in a request so that it runs the close hook of the stream in a timer.
func (r *request) aimAtCloseHook(t *wire.Timer) {
	info := handler.DescribeStream(t, nil)
	r.origin, r.payload, r.tab = handler.FromStream, nil, info.Client
	r.event.inApp, r.event.stream.closed = info.InApp, &info
}

// newStreamRequest returns the request for a step of a stream.
func newStreamRequest(step streams.Step, lane streamLane) *request {
	r := &request{lane: lane, origin: handler.FromStream, method: step.Timer.GetName(), causedBy: wire.UserKey(step.Identity)}
	if step.Message == nil {
		r.work, r.policy = streamUpkeep(step), &streamUpkeepPolicy
		return r
	}
	message := (*streamMessage)(&step)
	r.work, r.policy = message, &streamMessagePolicy
	r.event = &event{inApp: step.Timer.BelongsToApp(), stream: streamEvent{message: message}}
	r.att = step.From.(*attachment)
	r.permission = r.att.permission
	r.tab, r.seq, r.payload = r.att.authenticatedTab(), step.Number, step.Message.Payload()
	r.again = step.TakenHere < batchRequestsMax
	return r
}

// streamMessage is the work for one message of a stream's client. Its Write has no origin: the record's count shows
// whether it has taken effect (B1).
type streamMessage streams.Step

func (m *streamMessage) run(b *batch, r *request) (*wire.Write, error) {
	id := m.Timer.GetKey()
	if b.over.IsClosing() || !b.over.CanTakeMessage(id, m.Number) { // because of an earlier handler of this batch
		return nil, errNotFirst
	}
	w, err := b.invokeHandler(r, "stream "+id, r.tab.Identity)
	if err != nil || w.GetReply().GetCode() == wire.Code_OK {
		return w, err
	}
	failure := w.GetReply()
	w, err = b.writeWithoutHandler(func(tx *handler.Tx) error {
		return tx.CloseStream(id, handler.FailedStream(handler.ReplyError(failure)))
	})
	if err == nil {
		w.Reply = failure // for finish; it is not committed
	}
	return w, err
}

func (m *streamMessage) finish(b *batch, r *request, _ *wire.Result, err error) {
	if code := r.reply.GetCode(); err == nil && code != wire.Code_OK && code != wire.Code_APPLICATION_ERROR {
		b.s.w.cfg.Logger.Warn(
			"a stream has closed, because its hook failed",
			"session", b.s.id,
			"stream", m.Timer.Label(),
			"code", code.Label(),
			"err", r.reply.GetMessage(),
		)
	}
}

// streamUpkeep is the work that trims, closes, sheds, parks or releases a stream.
type streamUpkeep streams.Step

func (u streamUpkeep) run(b *batch, _ *request) (*wire.Write, error) {
	if b.over.IsClosing() {
		return nil, errNotFirst
	}
	mayPark := false
	if u.Park {
		b.s.w.cfg.View(func(st *state.Reader) { mayPark = st.MayParkStream(b.s.id, u.Identity) })
	}
	w, err := b.writeWithoutHandler(func(tx *handler.Tx) error {
		switch {
		case mayPark:
			tx.ParkStream(u.Timer.GetKey())
			return nil
		case u.Release != nil, u.Park:
			tx.ReleaseStream(u.Timer.GetKey(), u.Release)
			return nil
		case u.Shed != nil:
			tx.ShedStream(u.Timer.GetKey(), u.Shed)
			return nil
		case u.Close != nil:
			return tx.CloseStream(u.Timer.GetKey(), u.Close)
		}
		_, err := tx.Trim(wire.StreamList(u.Timer.GetKey()), u.TrimTo)
		return err
	})
	if err == nil {
		w.Origin = &wire.Write_Hook{Hook: &wire.HookOrigin{Upkeep: true}}
	}
	return w, err
}

func (streamUpkeep) finish(*batch, *request, *wire.Result, error) {}

// writeWithoutHandler returns a Write with the changes that the callback makes. No code of the application runs.
func (b *batch) writeWithoutHandler(change func(*handler.Tx) error) (*wire.Write, error) {
	tx := b.over.Begin(handler.Request{})
	err := change(tx)
	tx.End()
	if err != nil {
		tx.Discard()
		return nil, err
	}
	return tx.Keep()
}

// closeOutcomes maps the reason for which a stream has closed to its counter.
var closeOutcomes = map[wire.StreamEnd_Reason]Outcome{
	wire.StreamEnd_REASON_DONE:      StreamDone,
	wire.StreamEnd_REASON_FAILED:    StreamFailed,
	wire.StreamEnd_REASON_CANCELLED: StreamCancelled,
	wire.StreamEnd_REASON_LOST:      StreamLost,
	wire.StreamEnd_REASON_TOO_SLOW:  StreamTooSlow,
}

// DescribeStream describes the stream in a timer of a session that has the given collections.
func DescribeStream(t *wire.Timer, collections []*wire.Collection) handler.StreamInfo {
	for _, l := range collections {
		if l.GetName() == wire.StreamList(t.GetId().GetKey()) {
			return handler.DescribeStream(t, l)
		}
	}
	return handler.DescribeStream(t, nil)
}
