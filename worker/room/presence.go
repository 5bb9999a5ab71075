package room

import (
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// presence is the latest value that a client has published about itself, such as the position of its cursor. The value
// belongs to the client's tab, its handle of the session, rather than to one stream, so it survives a reconnect. The
// room's mutex guards it.
type presence struct {
	*wire.Signal
	// peer is the stream that has set the value. When that stream ends, peer becomes nil, and the timer expiry removes
	// the value unless the client sets it again in time.
	peer   *Peer
	expiry env.Timer
}

// lingeringMax bounds the presence values that a room keeps for a grace period after their clients have disconnected.
// So a client that attaches in a loop cannot pile such values up (P9).
const lingeringMax = wire.ClientWindowsMax

// setPresence stores the signal as the presence value of the client's tab, and publishes the change to the other
// clients. An empty payload removes the value. r.mu is held.
func (r *Room) setPresence(p *Peer, s *wire.Signal) {
	i := slices.IndexFunc(r.presence, func(old *presence) bool { return old.Tab == s.Tab })
	switch {
	case len(s.Payload) == 0 && i < 0:
		return
	case len(s.Payload) == 0:
		r.endPresence(r.presence[i])
		return
	case i < 0:
		r.presence = append(r.presence, &presence{Signal: s, peer: p})
	default:
		r.presence[i].stopExpiry()
		r.presence[i] = &presence{Signal: s, peer: p}
	}
	r.publish(Addressed{Signal: s})
}

// releasePresence schedules the removal of the presence value that a disconnecting client has set. The value stays for
// the duration grace, in case the same tab reconnects and sets it again. It is removed at once if grace is 0, or if
// lingeringMax values are waiting already. r.mu is held.
func (r *Room) releasePresence(p *Peer, grace time.Duration) {
	var own *presence
	lingering := 0
	for _, v := range r.presence {
		switch v.peer {
		case p:
			own = v
		case nil:
			lingering++
		}
	}
	switch {
	case own == nil:
	case grace == 0 || lingering >= lingeringMax:
		r.endPresence(own)
	default:
		own.peer = nil
		own.expiry = r.cfg.Clock.AfterFunc(grace, func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.endPresence(own)
		})
	}
}

// endPresence removes a presence value, and tells the other clients. It does nothing if a newer value has replaced v.
// r.mu is held.
func (r *Room) endPresence(v *presence) {
	i := slices.Index(r.presence, v)
	if i < 0 {
		return
	}
	v.stopExpiry()
	r.presence = slices.Delete(r.presence, i, i+1)
	r.publish(Addressed{Signal: &wire.Signal{Tab: v.Tab, Identity: v.Identity}})
}

func (v *presence) stopExpiry() {
	if v.expiry != nil {
		v.expiry.Stop()
	}
}
