package client

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/ctxerr"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

// pushesMax bounds the pushes that wait for the application: twice the server's
// outbox. Beyond it the oldest push becomes a gap.
const pushesMax = 2 * wire.OutboxMax

// onPushGrace is how long leaving a session waits for a running OnPush
// callback, so that its push counts as received: a program may leave as soon as
// the callback has passed it a push. The wait is bounded because the callback
// itself may be leaving.
const onPushGrace = 100 * time.Millisecond

// runner performs the IO of a sessionMachine: streams, a timer, callbacks. Every
// event takes mu, changes the machine, and carries out its actions before mu is
// released, so that frames are sent in the machine's order. Nothing under mu
// blocks: frames are queued, and each stream is dialled on its own goroutine.
//
// Client.Close waits for the goroutine of each stream, which dials and then reads it. It does not wait for the goroutine
// that runs the application's callbacks, since a callback may call Close.
type runner struct {
	self   *Session
	client *Client
	cfg    *ClientConfig
	ctx    context.Context // ends with the session
	cancel context.CancelFunc
	ready  chan struct{} // closed when attached for the first time
	done   chan struct{} // closed when the session has ended

	mu      sync.Mutex
	machine *sessionMachine
	streams map[int]*clientStream
	timer   env.Timer
	timerAt time.Duration
	events  []action      // for the callbacks
	pushes  int           // number of pushes in events
	calling bool          // a goroutine is running callbacks
	inPush  bool          // the application is handling a push
	pushed  chan struct{} // closed when it returns; nil unless a goroutine waits
	// pushLoop wakes ReceivePushes when an event is queued. It is nil unless that function runs.
	pushLoop chan struct{}
	onPush   func(Push)
	onMove   func(Move)
	onGap    func(Gap)
	signals  signalReceiver

	onOffline func(bool)
	isOffline bool // what onOffline was last told, or is about to be
}

// clientStream is the client's end of one session stream. Its fields other than
// cancel are set once it is open.
type clientStream struct {
	cancel context.CancelFunc // ends the dialling
	pc     *rpcnet.PooledConn
	out    *rpcnet.SendQueue
	before rpcnet.AckMark // of the connection when the stream began, or at actCountPackets
	done   chan struct{}  // closed when the stream has ended, if depart waits for that
}

// gotPackets reports whether the connection has received an acknowledgement since
// cs.before, and so works in both directions.
func (cs *clientStream) gotPackets() bool {
	return cs.pc != nil && cs.pc.AckMark() != cs.before
}

// newSession makes a session and waits until it is attached.
func (c *Client) newSession(ctx context.Context, want machineConfig) (*Session, error) {
	if err := ctxerr.Check(ctx); err != nil {
		return nil, err
	}
	id, secret, open, listen := want.session, want.secret, want.open, want.listen
	if err := wire.CheckSecret(secret); err != nil && !want.login {
		return nil, err
	}
	instance := randomBytes(wire.IDBytes)
	credentials, err := c.fetchCredentials(ctx, id)
	if err != nil {
		return nil, ctxerr.Wrap(ctx, err)
	}
	secret = bytes.Clone(secret) // the caller may reuse its memory
	if open != nil {
		open.Instance, open.Secret, open.Credentials = instance, secret, credentials
	}
	s := &Session{id: id, secret: secret, listens: listen}
	s.self, s.client, s.cfg = s, c, &c.cfg
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.ready, s.done = make(chan struct{}), make(chan struct{})
	s.streams = map[int]*clientStream{}
	s.machine = newSessionMachine(machineConfig{
		session:         id,
		secret:          secret,
		login:           want.login,
		mayOpen:         want.mayOpen,
		tab:             want.tab,
		credentials:     credentials,
		renews:          c.cfg.Credentials != nil,
		instance:        instance,
		open:            open,
		listen:          listen,
		prefer:          want.prefer,
		anyID:           want.anyID,
		cluster:         c.clusterID,
		adoptCluster:    c.adoptCluster,
		relay:           c.cfg.Relay,
		responseTimeout: c.cfg.ResponseTimeout,
		book:            c.book,
		jitter:          c.jitter,
		boot:            func() time.Duration { return env.BootTime(c.cfg.Clock) },
		standby:         c.cfg.Standby,
		slot:            c.slot,
		gotPackets: func(route int) bool {
			cs := s.streams[route]
			return cs != nil && cs.gotPackets()
		},
		packetsReceived: func(route int) uint64 {
			if cs := s.streams[route]; cs != nil && cs.pc != nil {
				return cs.pc.Stats().PacketsReceived
			}
			return 0
		},
		rtt: func(route int) time.Duration {
			if cs := s.streams[route]; cs != nil && cs.pc != nil {
				return cs.pc.Stats().SmoothedRTT
			}
			return 0
		},
		hedgeDelay: c.hedgeDelay,
	})
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		s.cancel()
		return nil, errClientClosed
	}
	c.sessions[s] = struct{}{}
	c.mu.Unlock()
	s.do(s.machine.start)
	if err := s.awaitReady(ctx); err != nil {
		return nil, err
	}
	return s, nil
}

func (c *Client) fetchCredentials(ctx context.Context, session string) ([]byte, error) {
	if c.cfg.Credentials == nil {
		return nil, nil
	}
	b, err := c.cfg.Credentials(ctx, session)
	if err != nil {
		return nil, fmt.Errorf("cannot get the client's credentials: %w", err)
	}
	if len(b) > wire.CredentialsBytesMax {
		return nil, badRequest("credentials have at most %d bytes, these %d", wire.CredentialsBytesMax, len(b))
	}
	return bytes.Clone(b), nil
}

// awaitReady waits for the first attachment; without it there is no session.
func (s *Session) awaitReady(ctx context.Context) error {
	late := make(chan struct{})
	if _, ok := ctx.Deadline(); !ok {
		defer s.cfg.Clock.AfterFunc(s.cfg.RequestTimeout, func() { close(late) }).Stop()
	}
	cause := context.DeadlineExceeded
	select {
	case <-s.ready:
		return nil
	case <-s.done:
		return s.Err()
	case <-ctx.Done():
		cause = ctx.Err()
	case <-late:
	}
	e := wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the session's owner was not reached in time")
	s.mu.Lock()
	if last := s.machine.lookup.lastErr; last != nil {
		e.Message += "; the last error: " + last.Error()
	}
	s.mu.Unlock()
	err := e.WithCause(cause)
	s.stop(err)
	return err
}

// stop ends the session on this side only.
func (r *runner) stop(why error) {
	r.do(func(time.Duration) { r.machine.end(why) })
}

// pushDone returns a channel that is closed when the running OnPush callback
// returns, or nil if none is running.
func (r *runner) pushDone() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.inPush && r.pushed == nil {
		r.pushed = make(chan struct{})
	}
	return r.pushed
}

// depart ends the session because its client closes. If pushes have arrived or streams are open, the acknowledgement
// and the ends of those streams are the last frames that the owner reads. It then ends the QUIC stream, and the returned
// channel is closed.
func (r *runner) depart() (done <-chan struct{}) {
	r.do(func(time.Duration) {
		c := r.machine
		if out := c.requestRoute(); out != nil && (c.pushes.delivered > 0 || len(c.streams) > 0) && !c.cfg.listen {
			if cs := r.streams[out.id]; cs != nil && cs.out != nil {
				c.leaveStreams(errClientClosed)
				c.sendPushAck()
				cs.done = make(chan struct{})
				done = cs.done
			}
		}
		c.end(errClientClosed)
	})
	return done
}

// do runs one event.
func (r *runner) do(event func(now time.Duration)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.doLocked(event)
}

func (r *runner) doLocked(event func(now time.Duration)) {
	event(r.cfg.Clock.Now())
	actions := r.machine.out.take()
	for i := range actions {
		r.runAction(&actions[i])
		actions[i] = action{} // keep no payloads
	}
	if r.onOffline != nil && r.machine.ended == nil && r.isOffline != r.machine.isOffline() {
		r.isOffline = !r.isOffline
		r.queueEvent(action{kind: actOffline, isOffline: r.isOffline})
	}
	r.armTimer()
}

// runAction carries out one action. A frame that cannot be sent is not an event: the
// stream's reader sees the stream break.
func (r *runner) runAction(a *action) {
	switch a.kind {
	case actDial:
		r.dialStream(a.route, a.addr, a.frame, a.storm)
	case actSend:
		if cs := r.streams[a.route]; cs != nil && cs.out != nil {
			if err := cs.out.Send(a.frame, false); err != nil {
				r.client.log.Debug("a frame was not sent", slog.Any("err", err))
			}
		}
	case actCountPackets:
		if cs := r.streams[a.route]; cs != nil && cs.pc != nil {
			cs.before = cs.pc.AckMark()
			cs.pc.Ping()
		}
	case actRetire:
		if cs := r.streams[a.route]; cs != nil && cs.pc != nil {
			r.client.pool.Retire(cs.pc)
		}
	case actDrop:
		r.dropStream(a.route, a.silent)
	case actRelease:
		close(a.call.done)
	case actPush:
		r.pushes++
		r.queueEvent(*a)
		if r.pushes > pushesMax {
			r.dropPush()
		}
	case actGap, actMove, actAttempt, actSignals:
		r.queueEvent(*a)
	case actHello:
		addr := a.addr
		r.client.wg.Go(func() { r.client.probeNode(addr) })
	case actRenew:
		go r.renewCredentials(a.delay) // as with callbacks, Close does not wait for the application
	case actReady:
		close(r.ready)
	case actEnd:
		r.finish()
	}
}

// renewCredentials fetches new credentials from the application after a delay, and hands them to the machine.
func (r *runner) renewCredentials(delay time.Duration) {
	due := make(chan struct{})
	defer r.cfg.Clock.AfterFunc(delay, func() { close(due) }).Stop()
	select {
	case <-due:
	case <-r.ctx.Done():
		return
	}
	ctx, cancel := context.WithTimeout(r.ctx, r.cfg.RequestTimeout)
	defer cancel()
	b, err := r.client.fetchCredentials(ctx, r.self.id)
	if err != nil && r.ctx.Err() == nil {
		r.client.log.Warn("cannot renew the credentials", "session", r.self.id, "err", err)
	}
	r.do(func(now time.Duration) { r.machine.setCredentials(now, b, err) })
}

// armTimer sets the timer if it has to fire earlier than it is set for. A timer that
// fires too early finds nothing to do and is set again.
func (r *runner) armTimer() {
	at := r.machine.out.due
	if at == 0 || r.timer != nil && r.timerAt <= at {
		return
	}
	if r.timer != nil {
		r.timer.Stop()
	}
	r.timerAt = at
	r.timer = r.cfg.Clock.AfterFunc(max(0, at-r.cfg.Clock.Now()), func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.timer = nil
		r.doLocked(r.machine.tick)
	})
}

// dialStream opens a stream on a goroutine of its own, which then reads it.
func (r *runner) dialStream(id int, addr string, first *wire.ClientFrame, storm time.Duration) {
	ctx, cancel := context.WithCancel(r.ctx)
	cs := &clientStream{cancel: cancel}
	r.streams[id] = cs
	r.client.wg.Go(func() {
		defer cancel()
		qs, pc, sent, err := r.client.pool.OpenWith(ctx, addr, r.cfg.TLS, rpcnet.DialOptions{Early: earlyFrame(first), Storm: storm})
		if err != nil {
			r.do(func(now time.Duration) {
				delete(r.streams, id)
				r.machine.handleLost(now, id, err, false)
			})
			return
		}
		defer r.client.pool.Release(pc)
		out := pc.NewSendQueue(qs, callsBytesMax)
		dropped := true
		r.do(func(now time.Duration) {
			if r.streams[id] != cs {
				return
			}
			dropped = false
			cs.pc, cs.out, cs.before = pc, out, pc.AckMark()
			if !sent {
				if err := out.Send(first, false); err != nil {
					r.client.log.Debug("a first frame was not sent", slog.Any("err", err))
				}
			}
			r.machine.handleOpened(now, id)
		})
		if dropped {
			out.Reset(wire.Code_CANCELLED)
			return
		}
		err = r.readFrames(id, bufio.NewReaderSize(qs, rpcnet.StreamReadBytes))
		r.do(func(now time.Duration) {
			if cs.done != nil {
				close(cs.done)
			}
			if r.streams[id] == cs {
				r.dropStream(id, false)
				r.machine.handleLost(now, id, err, true)
			}
		})
	})
}

// earlyFrame is first, encoded, if it may travel in 0-RTT: it is idempotent, and
// lacks the session's secret. A replay gains nothing from its token, pass and credentials.
func earlyFrame(first *wire.ClientFrame) []byte {
	if a := first.GetAttach(); a.GetMigration() == 0 || len(a.GetSecret()) > 0 {
		return nil
	}
	b, err := rpcnet.AppendFrame(nil, first, wire.FrameBytesMax)
	if err != nil {
		return nil // the ordinary send reports the error
	}
	return b
}

// callsBytesMax bounds the send queue of one stream: twice all calls that may
// be in flight.
const callsBytesMax = 2 * (WritesInFlightMax + ReadsInFlightMax) * wire.FrameBytesMax

// readFrames feeds a stream's frames to the machine until it breaks.
func (r *runner) readFrames(id int, br *bufio.Reader) error {
	in := &progressReader{br, func() {
		r.do(func(now time.Duration) { r.machine.handlePart(now, id) })
	}}
	var buf []byte
	for {
		b, err := rpcnet.ReadFrame(in, wire.FrameBytesMax, buf)
		if err != nil {
			return rpcnet.StreamError(err)
		}
		buf = b
		if cap(b) > rpcnet.FrameKeepBytes {
			buf = nil
		}
		f, err := rpcnet.DecodeServerFrame(b)
		if err != nil {
			return err
		}
		r.do(func(now time.Duration) {
			if cs := r.streams[id]; cs != nil && cs.pc != nil && f.GetBye().GetCode() == wire.Code_CONNECTION_FULL {
				r.client.pool.MarkFull(cs.pc) // the next stream gets another connection
			}
			r.machine.handleFrame(now, id, f)
		})
	}
}

// dropStream closes a stream. Data that flow control has let through still arrives; a
// backlog is discarded, because it is resent on another stream.
func (r *runner) dropStream(id int, silent bool) {
	cs := r.streams[id]
	if cs == nil {
		return
	}
	delete(r.streams, id)
	cs.cancel()
	if cs.out == nil {
		return
	}
	if silent && !cs.gotPackets() {
		r.client.pool.Retire(cs.pc)
	}
	if cs.out.BacklogDrained() != nil {
		cs.out.Reset(wire.Code_MOVED)
		return
	}
	cs.out.Finish()
	if cs.done == nil {
		cs.out.CancelRead()
	}
}

// finish releases the session's resources, once, when the machine has ended.
func (r *runner) finish() {
	if r.timer != nil {
		r.timer.Stop()
		r.timer = nil
	}
	for id := range r.streams {
		r.dropStream(id, false)
	}
	r.cancel()
	close(r.done)
	c := r.client
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.sessions, r.self)
}

// queueEvent queues an event for the application's callbacks.
func (r *runner) queueEvent(a action) {
	r.events = append(r.events, a)
	select {
	case r.pushLoop <- struct{}{}:
	default:
	}
	r.startCallbacks()
}

func (r *runner) setHandlers(set func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	set()
	r.startCallbacks()
}

// startCallbacks starts the goroutine that runs the callbacks, if it is needed. r.mu is
// held.
func (r *runner) startCallbacks() {
	if r.calling || r.machine.ended != nil || r.nextEvent() < 0 {
		return
	}
	r.calling = true
	go func() {
		r.mu.Lock() // and no defer: a callback that panics does so without the mutex
		for i := r.nextEvent(); i >= 0 && r.machine.ended != error(errClientClosed); i = r.nextEvent() {
			r.runCallback(r.takeEvent(i))
		}
		r.calling = false
		r.mu.Unlock()
	}()
}

// takeEvent removes the event at index i from the queue. r.mu is held.
func (r *runner) takeEvent(i int) action {
	a := r.events[i]
	copy(r.events[1:], r.events[:i])
	r.events[0] = action{}
	r.events = r.events[1:]
	return a
}

// nextEvent returns the index of the next event for the callbacks, or -1.
// Pushes wait until OnPush is set, and gaps keep their place among them. Both
// are left to a running ReceivePushes. Other events do not wait. r.mu is held.
func (r *runner) nextEvent() int {
	waits := r.pushLoop != nil
	for i := range r.events {
		switch r.events[i].kind {
		case actPush:
			waits = waits || r.onPush == nil
		case actGap:
			waits = waits || r.onPush == nil && r.onGap == nil
		default:
			return i
		}
		if !waits {
			return i
		}
	}
	return -1
}

// dropPush turns the oldest queued push into a gap, so that the session
// continues when the application is slow or has no OnPush. r.mu is held.
func (r *runner) dropPush() {
	isPush := func(a action) bool { return a.kind == actPush }
	i := slices.IndexFunc(r.events, isPush)
	old := r.events[i].push
	r.events[i] = action{kind: actGap, gap: Gap{From: old.Seq, To: old.Seq, Epoch: old.Epoch}}
	if i > 0 && r.events[i-1].kind == actGap && r.events[i-1].gap.To+1 == old.Seq {
		r.events[i-1].gap.To = old.Seq
		r.events = slices.Delete(r.events, i, i+1)
	}
	r.pushes--
	i = slices.IndexFunc(r.events, isPush)
	r.events[i].push.Missed += old.Missed + 1
}

// runCallback runs the callback for a. It releases r.mu meanwhile.
func (r *runner) runCallback(a action) {
	onPush, onMove, onGap, onOffline, signals := r.onPush, r.onMove, r.onGap, r.onOffline, r.signals
	if a.kind == actPush {
		r.inPush = true
	}
	r.mu.Unlock()
	switch a.kind {
	case actPush:
		onPush(a.push)
	case actSignals:
		signals.deliver(a.signals)
	case actGap:
		if onGap == nil {
			r.client.log.Warn("pushes are missing", "session", r.machine.cfg.session, "from", a.gap.From, "to", a.gap.To)
			break
		}
		onGap(a.gap)
	case actMove:
		if onMove != nil {
			onMove(a.move)
		}
	case actOffline:
		if onOffline != nil {
			onOffline(a.isOffline)
		}
	case actAttempt:
		if r.cfg.Hooks.OnAttempt != nil {
			a.attempt.Session = r.machine.cfg.session
			r.cfg.Hooks.OnAttempt(a.attempt)
		}
	}
	r.mu.Lock()
	if a.kind == actPush {
		r.finishPush(a.push)
	}
	if mark, from := a.signals.GetMark(), r.machine.serving; mark != 0 && from != nil && from.id == a.route {
		r.doLocked(func(time.Duration) { r.machine.wantSignals(mark) })
	}
}

// finishPush records that the application has handled a push. r.mu is held.
func (r *runner) finishPush(p Push) {
	r.inPush = false
	if r.machine.ended == nil {
		r.pushes--
		r.doLocked(func(now time.Duration) { r.machine.pushes.markDelivered(now, p.Seq) })
	}
	if r.pushed != nil {
		close(r.pushed)
		r.pushed = nil
	}
}
