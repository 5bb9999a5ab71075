package room

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Host is the handle through which package app reads what happens in a room, to pass it on to the app that handles the
// room's signals and ticks. A room has at most one Host.
type Host struct {
	room *Room
	// News receives a value after something has happened in the room. The reader should then call Poll.
	News <-chan struct{}

	roster, settled uint64 // the room's counters of the same names at the last Poll, to detect changes
}

// Host creates the handle through which an app's signals and the changes of the room are read. The caller must close
// the handle before it calls Host again.
func (r *Room) Host() *Host {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.news = make(chan struct{}, 1)
	r.hosted.Store(true)
	return &Host{room: r, News: r.news}
}

// IsHosted reports whether the room has an open Host, which means that an app handles the room's signals and ticks, or
// that the node is looking for such an app.
func (r *Room) IsHosted() bool { return r.hosted.Load() }

// Close releases the handle, so that the room no longer counts as hosted by an app.
func (h *Host) Close() { h.room.hosted.Store(false) }

// notifyHost signals on Host.News that something has happened in the room. It never blocks, and does nothing if the
// room has never had a Host. r.mu is held.
func (r *Room) notifyHost() {
	select {
	case r.news <- struct{}{}:
	default:
	}
}

// Settle is called when the session has no uncommitted changes. The parameter version is the label of the committed
// state, the number under which apps cache that state. The next Host.Poll reports the label, so that the app can check
// whether its memory of the session is current.
func (r *Room) Settle(version uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.version = version
	r.settled++
	r.notifyHost()
}

// Update is the result of Host.Poll: what has happened in a room since the previous call.
type Update struct {
	Closed bool
	// Members lists the connected members; it is nil if they have not changed. Version is the label of the committed
	// state; it is 0 if Room.Settle was not called since the previous Poll.
	Members []wire.Tab
	Version uint64
	Signals []*wire.Signal
}

// Poll returns what has happened in the room since the last call. If the parameter all is set, Poll reports the members
// and the state's label even if they are unchanged. If withSignals is set, it also removes and returns the signals that
// wait for the app; otherwise these signals stay queued.
func (h *Host) Poll(all, withSignals bool) (u Update) {
	r := h.room
	r.mu.Lock()
	u.Closed = r.closed
	if all || h.settled != r.settled {
		u.Version = r.version
	}
	if withSignals {
		for _, s := range r.forApp.take(&r.cfg.Counts) {
			u.Signals = append(u.Signals, s.Signal)
		}
	}
	hasOtherMembers := all || h.roster != r.roster
	h.roster, h.settled = r.roster, r.settled
	r.mu.Unlock()
	if hasOtherMembers {
		u.Members = r.Members()
	}
	return u
}

const (
	// outageSignal is the name of the refusal with which members learn of an outage.
	outageSignal = "baton.room"
	// outageEvery is the least time between two reports of an outage to one member.
	outageEvery = 10 * time.Second
)

// ReportOutage tells the members why no app runs the room's ticks and signal handlers. Call it repeatedly while that
// lasts, so that new members learn of it too.
func (r *Room) ReportOutage(why *wire.Error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.cfg.Clock.Now()
	for _, p := range r.members {
		if p.warnedAt != 0 && now-p.warnedAt < outageEvery {
			continue
		}
		p.warnedAt = max(now, 1)
		refusal := &wire.Signal{Name: outageSignal, Code: why.Code, Message: why.Message}
		_ = p.link.Send(r.newFrame(&wire.Signals{Signals: []*wire.Signal{refusal}})) // it fails only if the stream has ended
	}
}
