package room

import "github.com/baton-cluster/baton/internal/wire"

// Host is the right to receive a room's signals for an app. A room has at most one.
type Host struct {
	room *Room
	// News has an element after a change that Poll may report.
	News <-chan struct{}

	roster, settled uint64 // as of the last Poll
}

// Host returns the room's Host. The caller must close it before it requests another.
func (r *Room) Host() *Host {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.news = make(chan struct{}, 1)
	r.hosted.Store(true)
	return &Host{room: r, News: r.news}
}

// IsHosted reports whether the room has a Host.
func (r *Room) IsHosted() bool { return r.hosted.Load() }

// Close gives up the right.
func (h *Host) Close() { h.room.hosted.Store(false) }

// notifyHost wakes the Host, if there is one. r.mu is held.
func (r *Room) notifyHost() {
	select {
	case r.news <- struct{}{}:
	default:
	}
}

// Settle records that no handler's changes wait for their commit, and that the state has the label version.
func (r *Room) Settle(version uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.version = version
	r.settled++
	r.notifyHost()
}

// Update is what has happened in a room.
type Update struct {
	Closed bool
	// Members is nil if it has not changed, and Version is 0 if Settle was not called.
	Members []wire.Tab
	Version uint64
	Signals []*wire.Signal
}

// Poll returns what has happened since the last call. With all, it also reports what has not changed. It leaves the
// signals waiting unless withSignals is set.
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
