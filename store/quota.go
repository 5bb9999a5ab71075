package store

import (
	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

// quota is a wire.Quota.
type quota struct{ sessions, bytes, opens uint64 }

func quotaOf(q *wire.Quota) quota { return quota{q.GetSessions(), q.GetBytes(), q.GetOpens()} }

func (q quota) proto() *wire.Quota {
	if q == (quota{}) {
		return nil
	}
	return &wire.Quota{Sessions: q.sessions, Bytes: q.bytes, Opens: q.opens}
}

// usage is what the sessions of one identity, or from one address, are together.
type usage struct {
	sessions, bytes uint64
	attached        uint64 // sessions with a client
}

// holders returns under which keys of Store.usage the sessions of an identity and an address
// are counted; 0: under none. A million users must not cost more than a number each, so the
// keys are hashes.
func holders(identity string, address []byte) (keys [2]uint64) {
	if identity != "" {
		keys[0] = xxhash.Sum64String(identity) | 1
	}
	if len(address) > 0 {
		keys[1] = xxhash.Sum64(address) &^ 1
	}
	return keys
}

// tally adds a session, its growth, or its first client to the usage of its holders. Each may be
// negative.
func (s *Store) tally(r *row, sessions int, bytes int64, attached int) {
	for _, key := range holders(r.identity, r.address) {
		if key == 0 {
			continue
		}
		u := s.usage[key]
		u.sessions += uint64(sessions)
		u.bytes += uint64(bytes)
		u.attached += uint64(attached)
		if u.sessions == 0 {
			delete(s.usage, key)
			continue
		}
		s.usage[key] = u
	}
}

// exceeded reports whether u may not grow by that many sessions and bytes.
func (q quota) exceeded(u usage, sessions, bytes int) bool {
	return q.sessions > 0 && sessions > 0 && u.sessions+uint64(sessions) > q.sessions ||
		q.bytes > 0 && bytes > 0 && u.bytes+uint64(bytes) > q.bytes
}

// overQuota reports whether a holder may not have that many more sessions and bytes.
func (s *Store) overQuota(identity string, address []byte, sessions, bytes int) bool {
	for i, key := range holders(identity, address) {
		if key != 0 && s.quotas[i].exceeded(s.usage[key], sessions, bytes) {
			return true
		}
	}
	return false
}

// MayListen reports whether the session quotas allow one more listener of an identity and an
// address, beside their sessions with clients and the given numbers of their listeners.
func (s *Store) MayListen(identity string, address []byte, ofIdentity, ofAddress int) bool {
	listeners := [2]int{ofIdentity, ofAddress}
	for i, key := range holders(identity, address) {
		if key != 0 && s.quotas[i].exceeded(usage{sessions: s.usage[key].attached}, listeners[i]+1, 0) {
			return false
		}
	}
	return true
}

// Quotas returns those of each identity and of each address, nil where there is none.
func (s *Store) Quotas() (identity, address *wire.Quota) {
	return s.quotas[0].proto(), s.quotas[1].proto()
}

// KeyQuotas returns those of the keys that gateways serve, by rising prefix, and what the keys
// of each hold.
func (s *Store) KeyQuotas() (list []*wire.KeyQuota, used []uint64) { return s.space.Quotas() }
