package app

import (
	"context"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/room"
)

// While clients are connected to a session whose type has memory, ticks or signal handlers, one app hosts the session's
// room. The node chooses that app, accepts the room's signals and calls only from that app, and sends that app all
// requests that may change the session.

// hostRetry is how long the node waits before it tries again to find an app for a room, after no app was available, or
// after an app has refused or ended the room.
const hostRetry = time.Second

// hostings holds the rooms of this node that an app hosts, or for which the node is looking for an app.
type hostings struct {
	mu sync.Mutex
	of map[*room.Room]*hosting
	// bySession has the newest hosting of each session. For a short time a session may also have an older hosting,
	// whose room belongs to an activation that has ended. The newer hosting begins when the older one has ended, so the
	// node and the apps never see two of them at work.
	bySession map[string]*hosting
	// suspensions counts, by session, the calls of Pool.Suspend whose function resume has not been called yet. No app
	// may host the room of a session that has an entry.
	suspensions map[string]int
}

// addSuspension changes by n, which is 1 or -1, the number of moves that keep apps from hosting the session's room. It
// wakes the session's hosting, so that its app stops or starts, and returns that hosting, or nil if there is none.
func (hs *hostings) addSuspension(session string, n int) *hosting {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	if hs.suspensions == nil {
		hs.suspensions = map[string]int{}
	}
	hs.suspensions[session] += n
	if hs.suspensions[session] == 0 {
		delete(hs.suspensions, session)
	}
	h := hs.bySession[session]
	if h != nil {
		h.isSuspended.Store(hs.suspensions[session] > 0)
		h.wake()
	}
	return h
}

func (hs *hostings) find(session string) *hosting {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	return hs.bySession[session]
}

// RouteSignal decides where a client's signal goes, according to the declarations of the connected apps: to an app's
// handler, or straight to the session's other clients. The route is room.Refused if no app declares the name, and
// room.Unknown if the session's app is not connected. The error is set if the signal is for a handler and its payload
// is not JSON that an app can take.
func (p *Pool) RouteSignal(session, name string, payload []byte) (room.Route, error) {
	typ, ok := typeOf(session)
	route := room.Unknown
	for _, c := range p.connections() {
		t := c.typeServing(typ, session)
		if t == nil {
			continue
		}
		switch h, isDeclared := t.Signals[name]; {
		case isDeclared && !h.Relay: // if apps disagree, the handler wins: the members must not get its signal
			return room.ToApp, checkInput(payload)
		case isDeclared:
			route = room.ToMembers
		case route == room.Unknown:
			route = room.Refused
		}
	}
	if route == room.Unknown && (!ok || !(Router{Pool: p}).isServedByApps(session)) {
		return room.Refused, nil
	}
	return route, nil
}

// Occupied is called when a room has members. If the session's type has memory, ticks or signal handlers, Occupied
// starts a goroutine that keeps the room hosted by an app, or wakes that goroutine if it exists. It does not block.
func (p *Pool) Occupied(r *room.Room) {
	if !p.needsHost(r.Session) {
		return
	}
	hs := &p.hostings
	hs.mu.Lock()
	defer hs.mu.Unlock()
	if h := hs.of[r]; h != nil {
		h.wake()
		return
	}
	if !r.HasMembers() || !p.beginServing() { // a room that has closed meanwhile must not displace its successor
		return
	}
	if hs.of == nil {
		hs.of, hs.bySession = map[*room.Room]*hosting{}, map[string]*hosting{}
	}
	former := hs.bySession[r.Session]
	h := &hosting{
		pool:    p,
		room:    r,
		host:    r.Host(),
		woken:   make(chan struct{}, 1),
		serving: make(chan struct{}, 1),
		ended:   make(chan struct{}),
	}
	h.isSuspended.Store(hs.suspensions[r.Session] > 0)
	hs.of[r], hs.bySession[r.Session] = h, h
	go func() {
		defer p.serving.Done()
		defer close(h.ended)
		if former != nil {
			<-former.ended
		}
		for !p.endHostingIfDone(h) {
			h.serveOrWait()
		}
	}()
}

// needsHost reports whether a connected app has declared memory, ticks or signal handlers for the session's type, so
// that an app must host the session's room.
func (p *Pool) needsHost(session string) bool {
	typ, _ := typeOf(session)
	for _, c := range p.connections() {
		if t := c.typeServing(typ, session); t != nil && t.Room {
			return true
		}
	}
	return false
}

// endHostingIfDone removes a hosting if its room has no members, if no connected app would host the room, or if the
// pool is closed. It reports whether it has removed the hosting. Occupied creates a new hosting when a member or an app
// connects later.
func (p *Pool) endHostingIfDone(h *hosting) bool {
	hs := &p.hostings
	hs.mu.Lock()
	defer hs.mu.Unlock()
	if p.ctx.Err() == nil && h.room.HasMembers() && p.needsHost(h.room.Session) {
		return false
	}
	h.host.Close()
	delete(hs.of, h.room)
	if hs.bySession[h.room.Session] == h {
		delete(hs.bySession, h.room.Session)
	}
	return true
}

// offerRooms is called when an app has connected. If the app can host rooms, offerRooms makes each room that has
// members but no host look for an app again.
func (p *Pool) offerRooms(c *conn) {
	for _, t := range c.types {
		if t.Room {
			for _, r := range p.cfg.Rooms() {
				p.Occupied(r)
			}
			return
		}
	}
}

// Suspend prepares a session for a move. It tells the app that hosts the session's room to save its memory to the state
// and to stop, and waits until the app has stopped. No app hosts the room until the caller calls resume. If ctx ends
// first, for example because a slow handler delays the save, Suspend fails with OVERLOADED, and the room is hosted
// again.
func (p *Pool) Suspend(ctx context.Context, session string) (resume func(), err error) {
	resume = func() { p.hostings.addSuspension(session, -1) }
	h := p.hostings.addSuspension(session, 1)
	if h == nil {
		return resume, nil
	}
	select {
	case h.serving <- struct{}{}:
		<-h.serving
		return resume, nil
	case <-ctx.Done():
		resume()
		return nil, wire.Errorf(
			wire.Code_OVERLOADED,
			"the session's app has not saved its memory before the move's deadline, because a handler is slow",
		)
	}
}

// roomCall is a call that the app hosting a room makes to its own session, for example from a tick. It is the JSON
// payload of wire.RoomCallMethod.
type roomCall struct {
	// Token is the value that hosting.token had when the app made the call. The call is refused if the token has
	// changed, because the app then no longer hosts the room.
	Token uint64 `json:"token"`
	Kind  string `json:"kind"`
	Name  string `json:"name"`
	Input []byte `json:"input"`
}

var errNotHosted = wire.Errorf(wire.Code_CANCELLED, "the app that made the call no longer runs the session's ticks; nothing was changed")
