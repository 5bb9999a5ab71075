package app

import (
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// While an app hosts a room, no other app may change the session, because the host's memory of the session would lack
// that change. But during a deploy, a request may need a handler that only another app has. Such a request waits for a
// handover: the host saves its memory and stops, and the other app becomes the host.

// handoverEvery is the least time between two handovers of a room from one app to another. It is longer than the delay
// after which a postponed request is retried. So the request that has caused a handover runs before a request that
// needs the former app can take the room back.
const handoverEvery = 2 * time.Second

// handover is the state of the latest transfer of a room from the app that hosts it to another app, which has a handler
// that the host lacks.
type handover struct {
	mu        sync.Mutex
	to        *conn
	isPending bool      // the former host has not stopped yet
	at        time.Time // when the former host stopped
}

// request begins a handover of the room to the given app. It does nothing if another handover is pending, or has
// completed within handoverEvery.
func (o *handover) request(to *conn) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.isCurrent() {
		o.to, o.isPending = to, true
	}
}

// isCurrent reports whether a handover is pending, or has completed within handoverEvery. o.mu is held.
func (o *handover) isCurrent() bool { return o.isPending || time.Since(o.at) < handoverEvery }

// waitsForHost reports whether a handover is pending, so that the app that hosts the room must save its memory and
// stop.
func (o *handover) waitsForHost() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.isPending
}

// complete marks a pending handover as completed. Call it while no app hosts the room.
func (o *handover) complete() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.isPending {
		o.isPending = false
		o.at = time.Now()
	}
}

// nextHost returns the app to which the room is being handed over, or was handed over within handoverEvery. Only that app
// may host the room now. nextHost returns nil if there is no such app, or if that app is leaving or gone; then any app may
// host the room.
func (o *handover) nextHost() *conn {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.isCurrent() || o.to.ctx.Err() != nil || o.to.leaving.Load() {
		return nil
	}
	return o.to
}

// nextHostOf returns the app for which a pending or recent handover reserves the session's room, or nil if any app may host
// the room.
func (hs *hostings) nextHostOf(session string) *conn {
	if h := hs.find(session); h != nil {
		return h.handover.nextHost()
	}
	return nil
}

// admitRun reports whether the chosen app may now run a handler that can change the session. While an app hosts the
// session's room, only that host may run such handlers. If the chosen app is another app, admitRun requests a handover
// of the room to it, and returns false.
//
// While the host is being stopped, only the calls that the host has made itself are admitted, so that saving its memory
// does not wait for further handlers.
func (p *Pool) admitRun(req *request, app *conn) bool {
	h := p.hostings.find(req.Session)
	if h == nil {
		return true
	}
	switch host := h.app.Load(); {
	case req.isFromRoom:
		return app == host
	case host == nil:
		return !h.isSuspended.Load()
	case app == host:
		return !h.mustGiveUp(host)
	}
	h.handover.request(app)
	h.wake()
	return false
}

// errRoomChangesHands returns the error that postpones a request while the app that hosts the session's room saves its
// memory and stops.
func errRoomChangesHands(req *request) error {
	return postponeCall(req, "the session's app is saving its memory for a deploy or a move: retry")
}

// postponeCall returns an error that makes the worker run the request again later, with the text why. The call of an
// attached client gets the code RETRY. Any other request gets NO_APP, which makes a calling node take the call out of
// its ordered queue for the session while the call waits. In that queue the call would block other callers, and perhaps
// the very call that it waits for.
func postponeCall(req *request, why string) error {
	code := wire.Code_NO_APP
	if req.hasOwnQueue {
		code = wire.Code_RETRY
	}
	return handler.NotRunError{Err: wire.Errorf(code, "%s", why)}
}
