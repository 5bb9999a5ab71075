package app

import (
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// While an app hosts a room, no other app may change the session: the host's memory would lack that change. So a run that only
// another app can execute waits until the host has saved the memory, and has handed the room over to that app, its *heir*.

// handoverEvery is the least time between two handovers of a room. It is longer than the pause of a waiting run, so that run
// gets its turn before a run for the former host takes the room back.
const handoverEvery = 2 * time.Second

// handover is the latest handover of a room.
type handover struct {
	mu        sync.Mutex
	to        *conn
	isPending bool      // the host has yet to stop
	at        time.Time // when it has stopped
}

// request begins a handover, unless another is pending or recent.
func (o *handover) request(to *conn) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.isCurrent() {
		o.to, o.isPending = to, true
	}
}

// isCurrent reports whether a handover is pending or recent. o.mu is held.
func (o *handover) isCurrent() bool { return o.isPending || time.Since(o.at) < handoverEvery }

// waitsForHost reports whether the host must stop.
func (o *handover) waitsForHost() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.isPending
}

// complete is called while the room has no host.
func (o *handover) complete() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.isPending {
		o.isPending = false
		o.at = time.Now()
	}
}

// heir returns the only app that may host the room now, or nil if any may.
func (o *handover) heir() *conn {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.isCurrent() || o.to.ctx.Err() != nil || o.to.leaving.Load() {
		return nil
	}
	return o.to
}

// heirOf returns the heir of a session's room, or nil.
func (hs *hostings) heirOf(session string) *conn {
	if h := hs.find(session); h != nil {
		return h.handover.heir()
	}
	return nil
}

// admitRun reports whether an app may get a run that can change its session. If the run needs a handover, it requests one.
// While a room changes hands only its host's own calls run, so that the save waits for no further handler.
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

// errRoomChangesHands postpones a run that admitRun has refused.
func errRoomChangesHands(req *request) error {
	return postponeCall(req, "the session's app is saving its memory for a deploy or a move: retry")
}

// postponeCall returns the error with which a call runs again later. A call in a node's queue gets NO_APP, with which it waits
// outside that queue: what it waits for may be behind it, and so may other callers.
func postponeCall(req *request, why string) error {
	code := wire.Code_NO_APP
	if req.hasOwnQueue {
		code = wire.Code_RETRY
	}
	return handler.NotRunError{Err: wire.Errorf(code, "%s", why)}
}
