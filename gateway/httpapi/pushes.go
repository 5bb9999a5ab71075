package httpapi

import (
	"context"
	"errors"
	"math"
	"net/http"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/admission"
)

const (
	// batchBytes is how many bytes of pushes a stream reads from the history at a time. A stream has
	// no queue: a slow client falls behind in the history, and then gets a gap.
	batchBytes = 64 << 10
	// connectTime bounds the wait for the cluster before a stream begins.
	connectTime = 3 * time.Second
)

// pushStream sends the pushes of a session to one client.
type pushStream struct {
	stream
	x      *exchange
	events eventWriter
	last   wire.PushCursor // after the last push that was sent, or reported as missed
	// follower is nil while the stream reads the local history.
	follower *follower
	access   streamAccess
}

// servePushes serves the session's pushes as server-sent events. It returns nil if the client left.
func (x *exchange) servePushes() error {
	streams := x.api.streams
	p := &pushStream{stream: stream{session: x.session, who: &x.who, wake: make(chan struct{}, 1)}, x: x, events: eventWriter{w: x}}
	if err := x.caller.Reserve(&streams.budget, admission.Usage{Count: 1}); err != nil {
		return err
	}
	if err := x.caller.Listen(nil); err != nil {
		return err
	}
	x.caller.Stay()
	streams.add(&p.stream) // before it reads the state, so that it misses no change
	defer streams.remove(&p.stream)
	changed, stop := x.api.cfg.Views.local.WatchSession(x.session)
	defer stop()
	if err := streams.checkServing(false); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(x.ctx, connectTime)
	defer cancel()
	// The state must be current, because the client may come from a node that was ahead of this node.
	err := x.api.auth.checkCurrent(ctx, x.subject(), func(st replica) error {
		_, next := st.PushesAfter(x.session, math.MaxInt64, 0)
		p.last = wire.PushCursor{Life: st.Location(x.session).Life(), Seq: max(next, 1) - 1}
		if f, ok := st.(foreignState); ok {
			p.follower = &follower{}
			p.follower.recordView(f.view)
		}
		return x.who.checkAccess(st, x.session)
	})
	if err == nil {
		err = p.checkAtStart(ctx)
	}
	if err != nil {
		return err
	}
	defer x.api.cfg.Views.local.KeepAlive(x.session)()
	x.cancel() // a stream has no deadline, and its polls detect a cell's failure
	x.beginStream()
	p.events.writeRetry(false)
	if x.resumes {
		p.resume(x.after)
	} else {
		p.events.writePosition(p.last)
	}
	return p.run(changed)
}

// resume moves a new stream from the session's last push to the client's position, and sends the first event (P5).
func (p *pushStream) resume(after wire.PushCursor) {
	switch life := p.last.Life; {
	case after == wire.PushCursor{}, after.Life == life && after.Seq <= p.last.Seq:
		p.last.Seq = after.Seq
		p.events.writePosition(p.last)
	case after.Life.IsSameSession(life): // it was recovered, and the client may have any of its pushes already
		p.sendGap(0)
	default:
		p.last.Seq = 0
		p.sendGap(0)
	}
}

func (p *pushStream) run(changed <-chan struct{}) error {
	api := p.x.api
	heartbeat := time.NewTicker(api.limits.heartbeat)
	defer heartbeat.Stop()
	defer p.leavePoll()
	var expired <-chan time.Time
	if us := p.who.grant.GetExpiresUs(); us != 0 {
		expired = time.After(time.UnixMicro(us).Sub(api.cfg.Wall()))
	}
	for {
		more, err := p.sendBatch()
		if err != nil || p.events.err != nil {
			return err
		}
		if more {
			wakeStream(&p.stream)
		} else if http.NewResponseController(p.x.w).Flush() != nil {
			return nil
		}
		select {
		case <-changed:
			p.x.extendWriteDeadline()
		case <-p.follower.pollDone():
			p.x.extendWriteDeadline()
		case <-p.wake:
			p.x.extendWriteDeadline()
		case <-heartbeat.C:
			p.x.extendWriteDeadline()
			p.events.writeHeartbeat()
		case <-expired:
			return errListenExpired
		case <-p.x.r.Context().Done():
			return nil
		}
	}
}

// sendBatch checks the client's access, and writes the next pushes. more reports whether the history
// has further pushes.
func (p *pushStream) sendBatch() (more bool, err error) {
	if err := p.x.api.streams.checkServing(p.follower == nil); err != nil {
		return false, err
	}
	if p.who.grant != nil && p.who.lockOut != p.x.api.cfg.Signer.Succession() { // its token may be forged
		if p.who.listens {
			return false, errListenExpelled
		}
		return false, wire.Errorf(wire.Code_UNAVAILABLE, "the cluster's keys were replaced: connect again")
	}
	if p.follower == nil {
		if more, err = p.sendFrom(nil); err != errMoved {
			return more, err
		}
		p.follower = &follower{}
	}
	return false, p.sendNextView()
}

// errMoved means that the session has left this cell. It never reaches a client.
var errMoved = errors.New("the session is in another cell")

// sendNextView is sendBatch for a stream with a follower. It leaves a poll pending.
func (p *pushStream) sendNextView() error {
	f, polls, life := p.follower, &p.x.api.polls, p.last.Life
	// Without a new view, only the local part of the access can have changed.
	view := &wire.SessionView{
		Location: &wire.Location{
			Found:         true,
			FirstEpoch:    life.FirstEpoch,
			Recovery:      life.Recovery,
			SecretVersion: p.who.grant.GetSecretVersion(),
		},
	}
	var err error
	select {
	case <-f.pollDone():
		if view, err = polls.take(f.poll, p.x.caller.Key()); err != nil {
			return err
		}
		f.recordView(view)
		_, err = p.sendFrom(view)
		p.leavePoll()
	default:
		_, err = p.sendFrom(view)
	}
	if err == nil && f.poll == nil {
		f.poll = polls.join(pollKey{p.session, p.last, f.access}, f.cell, f.index)
	}
	return err
}

func (p *pushStream) leavePoll() {
	if f := p.follower; f != nil && f.poll != nil {
		p.x.api.polls.leave(f.poll)
		f.poll = nil
	}
}

// sendFrom is sendBatch for a view, or for the local state if view is nil.
func (p *pushStream) sendFrom(view *wire.SessionView) (more bool, err error) {
	var pushes []*wire.Push
	var next uint64
	accessChanged := p.accessChanged.Swap(false)
	p.x.api.cfg.Views.local.View(func(local *state.Reader) {
		var st replica = local
		if view != nil {
			st = foreignState{local, view}
		} else if !answersFor(local, p.session) {
			err = errMoved
			return
		}
		if err = p.who.checkAccess(st, p.session); err == nil {
			err = p.checkLife(st.Location(p.session).Life())
		}
		switch {
		case err == nil:
			pushes, next = st.PushesAfter(p.session, p.last.Seq, batchBytes)
		case wire.CodeOf(err).IsGone() && !accessChanged && !p.accessChanged.Load():
			// The session's last pushes precede the end event. Its secret and revocations have
			// ended with it, so the previous check of the access must still be valid.
			pushes, next = st.PastPushes(p.last.Life.FirstEpoch, p.last.Seq, math.MaxInt), view.GetNextPush()
		}
	})
	if len(pushes) == 0 {
		p.skipTo(next)
	} else if err := p.checkBeforePushes(); err != nil {
		return false, err
	}
	defer countIfSlow(p.x.holding, pushes)()
	for i, push := range pushes {
		p.skipTo(push.GetSeq())
		p.last.Seq = push.GetSeq()
		if p.who.tab.Receives(push.GetRecipient()) {
			p.events.writePush(p.last, push.GetPayload())
		} else if i == len(pushes)-1 { // so that the client does not resume before pushes that may be gone by then
			p.events.writePosition(p.last)
		}
	}
	return p.last.Seq+1 < next, err
}

// countIfSlow makes large pushes count towards a client's memory once it has been slow to take them, until done is called.
// All listeners share them at first, but a slow one keeps them after the history has dropped them (P9).
func countIfSlow(h *connlimit.Holding, pushes []*wire.Push) (done func()) {
	const freeBytes, patience = 8 << 10, 500 * time.Millisecond
	bytes := 0
	for _, push := range pushes {
		bytes += len(push.GetPayload())
	}
	if bytes <= freeBytes {
		return func() {}
	}
	timer := time.AfterFunc(patience, func() { h.Grow(bytes) })
	return func() {
		if !timer.Stop() {
			h.Grow(-bytes)
		}
	}
}

// checkLife returns an error unless the stream's position is one of the given life.
func (p *pushStream) checkLife(now wire.Life) error {
	switch {
	case !now.IsSameSession(p.last.Life):
		return errSessionReplaced
	case now != p.last.Life:
		return wire.Errorf(wire.Code_RETRY, "the session was recovered: reconnect") // and then get a gap
	}
	return nil
}

// skipTo sends a gap if the history has dropped pushes between the last push and the push seq (P5).
func (p *pushStream) skipTo(seq uint64) {
	if last := p.last.Seq; seq > last+1 {
		p.last.Seq = seq - 1
		p.sendGap(p.last.Seq - last)
	}
}

// sendGap sends a gap that ends at the stream's position. missed is 0 if the number is not known.
func (p *pushStream) sendGap(missed uint64) {
	p.x.api.counts.gaps.Add(1)
	p.events.writeGap(p.last, missed)
}

// beginStream sends the header of an event stream.
func (x *exchange) beginStream() {
	x.streaming = true
	x.extendWriteDeadline()
	x.w.Header().Set("Content-Type", "text/event-stream")
	x.w.Header().Set("X-Accel-Buffering", "no")
	x.w.WriteHeader(http.StatusOK)
}

// endStream ends an event stream because of e. After a temporary error it sends only a comment, so
// that the client reconnects.
func (x *exchange) endStream(e *wire.Error) {
	events := eventWriter{w: x.w}
	x.w.Header().Set("Connection", "close") // so that a balancer can choose another node
	if !x.streaming {
		x.beginStream()
		events.writeRetry(e.Code.Status() == http.StatusTooManyRequests)
	}
	x.extendWriteDeadline()
	if e.Code.Status() >= http.StatusTooManyRequests {
		events.writeComment(e.Code.Label())
	} else {
		events.writeEnd(newErrorBody(e))
	}
}
