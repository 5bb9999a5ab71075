package client

import (
	"bytes"
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/measure/tracing"
	"github.com/baton-cluster/baton/internal/wire"
)

// Reply is the answer to a call.
type Reply struct {
	Payload  []byte
	Epoch    uint64 // of the owner that answered
	Seq      uint64 // of the call, in this client instance
	Change   uint64 // position of the last change that the answer saw
	Node     string // name of the node that owns the session
	Attempts int    // how often the request was sent
	// Leased: a query that its owner answered from memory, under its lease.
	Leased bool
	At     time.Duration // when the client received the reply, on its clock
}

// Push is a message from the session to its client. Each arrives once, in the
// order of Seq.
type Push struct {
	Seq     uint64
	Epoch   uint64
	Payload []byte
	// Missed is how many pushes before this one the client should have had and
	// never will; see Gap.
	Missed uint64
}

// Gap is a range of pushes that a client should have received and will not:
// those numbered From to To. Pushes are durable, so neither a move nor a crash
// causes a gap. A session keeps a limited number, and the oldest are dropped
// when other clients, alarms or nodes push. In a shared session pushes are also
// dropped when all attached clients have received them, and this client may
// have lost its owner just then. After a gap the client should read the
// session's state, which is complete.
type Gap struct {
	From, To uint64
	Epoch    uint64 // in which the client learned of it
}

// Move reports that another node owns the session, or that the same node owns
// it in a new epoch.
type Move struct {
	From, To *wire.NodeInfo
	Epoch    uint64        // the new one
	Planned  bool          // by a migration, not after a loss
	Pause    time.Duration // for how long this client was not served, as far as it knows
	// Gap is set if the session's live state, which the former owner held only in
	// memory, was lost.
	Gap bool
}

// Session is one client's attachment to one session. It follows the session from
// node to node by itself. It is safe for concurrent use.
//
// Calls run in the session's order, each exactly once, however often the
// request had to be sent. A call that ends with DEADLINE_EXCEEDED may or may
// not take effect, but that is decided before the session's next call runs.
type Session struct {
	id     string
	secret []byte
	// listens: the client only reads.
	listens bool
	runner
}

// ID is the session's id.
func (s *Session) ID() string { return s.id }

// Secret returns the secret that Resume needs. Keep it safe.
func (s *Session) Secret() []byte { return bytes.Clone(s.secret) }

// Epoch is the highest epoch seen.
func (s *Session) Epoch() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.machine.epoch
}

// Owner is the node that owned the session when the client last attached. It
// must not be changed.
func (s *Session) Owner() *wire.NodeInfo {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.machine.owner
}

// Permission is that of the client's latest attachment.
func (s *Session) Permission() wire.Permission {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.machine.permission
}

// Done is closed when the session has ended for this client: closed, left,
// expired, displaced. Err then returns the reason.
func (s *Session) Done() <-chan struct{} { return s.done }

// Err is nil until Done.
func (s *Session) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.machine.ended
}

// Call runs a method that may write, exactly once. Without a deadline in ctx it
// takes ClientConfig.RequestTimeout at most. Errors are *wire.Error: the
// refusal of the handler or the cluster; the error that ended the session
// (SESSION_CLOSED, SESSION_EXPIRED, DISPLACED, CLIENT_GONE, …); or
// DEADLINE_EXCEEDED, which is also the context's error, and leaves open whether
// the write took effect.
func (s *Session) Call(ctx context.Context, method string, payload []byte) (Reply, error) {
	if s.listens {
		return Reply{}, errListens
	}
	return s.roundTrip(ctx, &call{method: method, payload: payload})
}

// Query runs a read-only method. The errors are those of Call, and NOT_READ_ONLY
// for a method that may write. A Query sees the effect of every call of any
// client that was answered before it began.
func (s *Session) Query(ctx context.Context, method string, payload []byte, options ...QueryOption) (Reply, error) {
	p := &call{method: method, payload: payload, readOnly: true, confirmed: s.cfg.ConfirmedReads}
	for _, o := range options {
		p.confirmed = p.confirmed || o == Confirmed
	}
	return s.roundTrip(ctx, p)
}

// QueryOption changes one query.
type QueryOption uint8

// Confirmed has a query confirmed by a majority of the voters, which costs a round
// trip or two, or by the log where that fails, instead of answered under the
// owner's lease: for when clocks cannot be trusted.
const Confirmed QueryOption = 1

func (s *Session) roundTrip(ctx context.Context, p *call) (Reply, error) {
	p.done, p.traceparent = make(chan struct{}), tracing.FromContext(ctx)
	if err := ctx.Err(); err != nil {
		return Reply{}, expiredErr(p, err)
	}
	limit := s.cfg.RequestTimeout
	if d, ok := ctx.Deadline(); ok {
		limit = time.Until(d)
	}
	s.do(func(now time.Duration) {
		p.deadline = now + max(limit, time.Millisecond)
		s.machine.submit(now, p)
	})
	select {
	case <-p.done:
	case <-ctx.Done():
		s.do(func(now time.Duration) { s.machine.abandon(now, p, expiredErr(p, ctx.Err())) })
		<-p.done // closed by now; a reply that arrived first counts
	}
	return p.reply, p.err
}

// OnPush sets the function that is called with each push, in order, from one
// goroutine. It may call the session. A push is acknowledged to the cluster
// when fn has returned. Until OnPush is called, pushes wait; nil discards them.
func (s *Session) OnPush(fn func(Push)) {
	if fn == nil {
		fn = func(Push) {}
	}
	s.setHandlers(func() { s.onPush = fn })
}

// OnGap sets the function that is called when pushes are missing: as soon as
// the client is attached again, and in order with the pushes. Without it the
// client logs a warning. The next push also reports the gap, in Missed. The
// session continues: the missing pushes will not arrive, and calls are not
// affected.
func (s *Session) OnGap(fn func(Gap)) {
	s.setHandlers(func() { s.onGap = fn })
}

// OnMove sets the function that is called after each change of owner, in order
// with the pushes.
func (s *Session) OnMove(fn func(Move)) {
	if fn == nil {
		fn = func(Move) {}
	}
	s.setHandlers(func() { s.onMove = fn })
}

// OnOffline sets the function that is told whether the session is offline; see baton.Session.OnOffline.
func (s *Session) OnOffline(fn func(isOffline bool)) {
	s.do(func(time.Duration) { s.onOffline, s.isOffline = fn, false })
}

// Detach leaves the session, which lives on until its TTL runs out. Calls in
// progress fail with NOT_ATTACHED. When ctx ends first, the client has left all
// the same; the cluster treats it as a lost connection.
func (s *Session) Detach(ctx context.Context) error { return s.leave(ctx, detaching, errDetached) }

// Close closes the session permanently and drops its state. Calls in progress
// fail with SESSION_CLOSED. It returns nil when the session has ended. If ctx
// ends first (DEADLINE_EXCEEDED) the session may live on, but this client has
// left it.
func (s *Session) Close(ctx context.Context) error {
	if s.listens {
		return errListens
	}
	if s.Permission() == wire.Permission_PERMISSION_CALL {
		return wire.Errorf(
			wire.Code_PERMISSION_DENIED,
			"this client may call the session, but not close it: detach to leave, or present the opener's identity and the whole secret",
		)
	}
	s.mu.Lock()
	isRefused := s.machine.refusesClose
	s.mu.Unlock()
	if isRefused { // the owner's refusal would end this handle
		return wire.ErrClosesTyped
	}
	return s.leave(ctx, closing, errClosed)
}

var errListens = wire.Errorf(
	wire.Code_NOT_READ_ONLY,
	"a listener may only query: to call or close the session, resume it with a secret that permits that",
)

// leave detaches from the session or closes it, and waits for its end. It
// returns nil if the session ended as requested.
func (s *Session) leave(ctx context.Context, how leaving, want *wire.Error) error {
	if how == detaching {
		s.client.await(s.client.onPushGrace, s.pushDone())
	}
	s.do(func(time.Duration) { s.machine.leave(how) })
	if _, ok := ctx.Deadline(); !ok {
		defer s.cfg.Clock.AfterFunc(s.cfg.RequestTimeout, func() { s.stop(unconfirmedLeaveErr(context.DeadlineExceeded)) }).Stop()
	}
	select {
	case <-s.done:
	case <-ctx.Done():
		s.stop(unconfirmedLeaveErr(ctx.Err()))
	}
	<-s.done
	err := s.Err()
	switch code := wire.CodeOf(err); {
	case code == want.Code, how == detaching && code == wire.Code_DEADLINE_EXCEEDED,
		how == closing && (code == wire.Code_SESSION_EXPIRED || code == wire.Code_UNKNOWN_SESSION):
		return nil
	}
	return err
}

// unconfirmedLeaveErr returns the error for a Detach or Close that the owner
// did not confirm in time.
func unconfirmedLeaveErr(cause error) error {
	return wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the session's owner did not answer in time; the session may live on until its TTL runs out").
		WithCause(cause)
}
