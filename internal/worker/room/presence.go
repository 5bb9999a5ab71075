package room

import (
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// presence is the latest value of a tab. It belongs to the tab rather than to a stream, so it outlasts a stream that the tab
// replaces. The room's mutex guards it.
type presence struct {
	*wire.Signal
	// peer is the stream that has set the value. It is nil once that stream has ended, and expiry then runs.
	peer   *Peer
	expiry env.Timer
}

// lingeringMax bounds the values whose streams have ended, so that a client that attaches in a loop cannot pile them up (P9).
const lingeringMax = wire.ClientWindowsMax

// setPresence replaces the value of the peer's tab. An empty payload ends it. r.mu is held.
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

// releasePresence ends the value that a leaving peer has set after grace, unless its tab sets another by then. r.mu is held.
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

// endPresence removes a value, unless another has replaced it. r.mu is held.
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
