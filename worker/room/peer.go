package room

import (
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// These constants limit the rate at which one client may send signals, its allowance: about 120 small signals a second,
// or 25 signals of the largest size.
const (
	allowanceBytesPerSecond = 128 << 10
	allowanceBurst          = 250 * time.Millisecond
	signalCharge            = 1 << 10 // the bytes that each signal counts in addition to its payload
	// heldMax bounds the signals that wait because their client has exceeded its rate limit. Only the newest signal of
	// each name waits, so this is also the number of different names.
	heldMax = 16
)

// Link is a client's stream. Send does not block.
type Link interface {
	Send(*wire.ServerFrame) error
}

// Peer is one stream of a client in a room.
type Peer struct {
	room     *Room
	link     Link
	tab      wire.Tab
	isMember bool

	// hasLeft is set by Leave. The room's mutex guards this field and all fields below it.
	hasLeft bool
	// isPending is set from Room.JoinPending until Admit. pendingPresence is the latest presence that the client has set
	// in that time, or nil.
	isPending       bool
	pendingPresence *wire.Signal
	// paidUntil implements the client's rate limit. Each signal moves this time forward by the signal's cost, and
	// signals wait while it is more than allowanceBurst in the future.
	paidUntil time.Duration
	// held has the signals that wait because of the rate limit. A timer for their release runs while there are any.
	held      []*wire.Signal
	refusedAt time.Duration // when the client was last told of a refusal
	warnedAt  time.Duration // when the client was last told of an outage
	receiver  *receiver     // nil until the client wants signals
}

// IsPending reports whether the application has yet to accept the client. Until then, its signals are dropped.
func (p *Peer) IsPending() bool {
	p.room.mu.Lock()
	defer p.room.mu.Unlock()
	return p.isPending
}

// Admit makes a pending client a member of the room, and publishes its presence. It does nothing for any other client.
func (p *Peer) Admit() {
	r := p.room
	r.mu.Lock()
	if !p.isPending || p.hasLeft || r.closed {
		r.mu.Unlock()
		return
	}
	p.isPending = false
	r.members = append(r.members, p)
	isFirst := len(r.members) == 1
	r.roster++
	r.notifyHost()
	if p.pendingPresence != nil {
		p.hold(p.pendingPresence)
		p.pendingPresence = nil
	}
	r.mu.Unlock()
	if isFirst {
		r.cfg.Handlers.Occupied(r)
	}
}

// Leave removes the client's stream from the room. The client's presence value stays for the duration grace, and is
// then removed, unless the same tab has set its presence again on a new stream. Only the first call has an effect.
func (p *Peer) Leave(grace time.Duration) {
	r := p.room
	r.mu.Lock()
	defer r.mu.Unlock()
	if p.hasLeft {
		return
	}
	p.hasLeft, p.held = true, nil
	r.feed.remove(p)
	if p.isMember && !p.isPending {
		r.releasePresence(p, grace)
		r.members = slices.DeleteFunc(r.members, func(other *Peer) bool { return other == p })
		r.roster++
		r.notifyHost()
	}
}

// Receive handles a signal that the client has sent; a signal without a name sets the client's presence. Receive uses
// only the name and the payload of f, and fills in the sender itself, so a client cannot pose as another.
func (p *Peer) Receive(f *wire.Signal) {
	r := p.room
	route, err := p.findRoute(f)
	r.mu.Lock()
	defer r.mu.Unlock()
	if route == Unknown {
		route = r.routes[f.Name] // members go on seeing each other while their app restarts
	}
	switch {
	case p.hasLeft || r.closed:
		return
	case err != nil || route == Refused:
		p.refuse(f.Name, err)
		return
	case f.Name != "" && p.isPending:
		p.refuse(f.Name, nil)
		return
	case f.Name != "" && r.routes[f.Name] != route:
		if r.routes == nil {
			r.routes = map[string]Route{}
		}
		r.routes[f.Name] = route
	}
	r.cfg.Counts.Received.Add(1)
	s := &wire.Signal{Name: f.Name, Payload: f.Payload, Tab: p.tab.ID, Identity: p.tab.Identity}
	if p.isPending {
		p.pendingPresence = s
		return
	}
	p.hold(s)
}

func (p *Peer) findRoute(f *wire.Signal) (Route, error) {
	switch {
	case !p.isMember:
		return Refused, wire.Errorf(wire.Code_PERMISSION_DENIED, "signals and presence need the permission call")
	case len(f.Payload) > wire.SignalBytesMax:
		return Refused, wire.ErrSignalTooLarge
	case f.Name == "":
		return ToMembers, nil
	}
	if err := CheckName(f.Name); err != nil {
		return Refused, err
	}
	route, err := p.room.cfg.Handlers.Route(p.room.Session, f.Name, f.Payload)
	if route == Refused && err == nil {
		err = wire.Errorf(wire.Code_UNKNOWN_METHOD, "the application has not declared the signal %q for this session", f.Name)
	}
	return route, err
}

// refuse counts a signal of the client as refused. If err is not nil, it sends the error to the client, but at most
// once a second, so that refusals cannot fill the client's send queue. The room's mutex is held.
func (p *Peer) refuse(name string, err error) {
	cfg := p.room.cfg
	cfg.Counts.Refused.Add(1)
	if now := cfg.Clock.Now(); err != nil && (p.refusedAt == 0 || now-p.refusedAt >= time.Second) {
		e := wire.AsError(err)
		p.refusedAt = max(now, 1)
		_ = p.link.Send(
			p.room.newFrame(&wire.Signals{Signals: []*wire.Signal{{Name: wire.Clip(name, 64), Code: e.Code, Message: e.Message}}}),
		)
	}
}

// hold passes a client's signal on at once if the client's rate limit allows that, and otherwise queues the signal. A
// queued signal replaces a waiting signal of the same name. The room's mutex is held.
func (p *Peer) hold(s *wire.Signal) {
	if len(p.held) == 0 {
		p.held = append(p.held, s)
		p.release()
		return
	}
	switch i := slices.IndexFunc(p.held, func(old *wire.Signal) bool { return old.Name == s.Name }); {
	case i >= 0:
		p.held[i] = s // in the same place, so that a busy name does not starve
	case len(p.held) < heldMax || s.Name == "":
		p.held = append(p.held, s)
		return
	}
	p.room.cfg.Counts.Replaced.Add(1)
}

// release passes on as many of the client's waiting signals as its rate limit allows, and sets a timer for the rest.
// The room's mutex is held.
func (p *Peer) release() {
	r := p.room
	now := r.cfg.Clock.Now()
	for p.paidUntil = max(p.paidUntil, now); len(p.held) > 0 && p.paidUntil-now <= allowanceBurst; {
		s := p.held[0]
		p.held = slices.Delete(p.held, 0, 1)
		p.paidUntil += time.Duration(signalCharge+len(s.Payload)) * time.Second / allowanceBytesPerSecond
		r.dispatch(p, s)
	}
	if len(p.held) > 0 {
		r.cfg.Clock.AfterFunc(p.paidUntil-now-allowanceBurst, func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			if !r.closed {
				p.release()
			}
		})
	}
}

// Want handles a client's request for signals. The first call subscribes the client to the room's signals. The
// parameter mark acknowledges the frames up to the frame that carried this mark, for flow control; see Window.
func (p *Peer) Want(mark uint64) {
	r := p.room
	r.mu.Lock()
	defer r.mu.Unlock()
	if p.hasLeft || r.closed {
		return
	}
	if p.receiver == nil {
		r.feed.add(p)
	}
	p.receiver.Acknowledge(mark)
	if p.receiver.isBehind && p.receiver.IsOpen() {
		r.scheduleFlush()
	}
}
