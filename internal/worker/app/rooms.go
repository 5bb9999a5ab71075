package app

import (
	"context"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/room"
)

// While a session has members, and its type has memory, ticks or signal handlers, one app *hosts* its room. The node
// chooses that app, takes signals and calls only from it, and gives it the session's runs.

// hostRetry is the pause before a room is offered again after an app has refused or ended it.
const hostRetry = time.Second

// hostings holds the rooms for which the node has or seeks an app.
type hostings struct {
	mu sync.Mutex
	of map[*room.Room]*hosting
	// bySession has the latest hosting of each session. An earlier one is about to end.
	bySession map[string]*hosting
	// suspensions counts the calls of Suspend that have not been resumed, by session.
	suspensions map[string]int
}

// addSuspension adds n to the suspensions of a session, and returns its hosting, which may be nil.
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

// RouteSignal returns the route of a member's signal, and an error if an app cannot take its payload.
func (p *Pool) RouteSignal(session, name string, payload []byte) (room.Route, error) {
	typ, ok := typeOf(session)
	route := room.Unknown
	for _, c := range p.connections() {
		t := c.typeServing(typ, session)
		if t == nil {
			continue
		}
		switch h, isDeclared := t.Signals[name]; {
		case isDeclared && !h.Relay: // while two versions disagree, a signal for a handler must not reach the members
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

// Occupied finds an app for a room that has members, if its type needs one. It does not block.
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
	if !p.beginServing() {
		return
	}
	if hs.of == nil {
		hs.of, hs.bySession = map[*room.Room]*hosting{}, map[string]*hosting{}
	}
	h := &hosting{pool: p, room: r, host: r.Host(), woken: make(chan struct{}, 1), serving: make(chan struct{}, 1)}
	h.isSuspended.Store(hs.suspensions[r.Session] > 0)
	hs.of[r], hs.bySession[r.Session] = h, h
	go func() {
		defer p.serving.Done()
		for !p.endHostingIfDone(h) {
			h.serveOrWait()
		}
	}()
}

// needsHost reports whether a connected app would host a session's room.
func (p *Pool) needsHost(session string) bool {
	typ, _ := typeOf(session)
	for _, c := range p.connections() {
		if t := c.typeServing(typ, session); t != nil && t.Room {
			return true
		}
	}
	return false
}

// endHostingIfDone removes a hosting that is no longer needed. The next member or the next app begins another.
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

// offerRooms lets an app that has just connected take the rooms that have none.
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

// Suspend has the app that hosts a session's room commit its memory, and stop. The room has no host until resume is called.
// Suspend fails if ctx ends first, as it may behind a slow handler. The room then goes on.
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

// roomCall is the payload of wire.RoomCallMethod.
type roomCall struct {
	// Token is that of the exchange in which the app has made the call.
	Token uint64 `json:"token"`
	Kind  string `json:"kind"`
	Name  string `json:"name"`
	Input []byte `json:"input"`
}

var errNotHosted = wire.Errorf(wire.Code_CANCELLED, "the app that made the call no longer runs the session's ticks; nothing was changed")
