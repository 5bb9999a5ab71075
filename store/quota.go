package store

import (
	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

// quota is the stored form of a wire.Quota: the limits for one identity or one address.
type quota struct{ sessions, bytes, opens uint64 }

func quotaOf(q *wire.Quota) quota { return quota{q.GetSessions(), q.GetBytes(), q.GetOpens()} }

func (q quota) proto() *wire.Quota {
	if q == (quota{}) {
		return nil
	}
	return &wire.Quota{Sessions: q.sessions, Bytes: q.bytes, Opens: q.opens}
}

// usage holds the totals of the sessions of one identity or one address.
type usage struct {
	sessions uint64
	// bytes counts private and shared sessions separately. The quota applies to each, because the
	// other members of a shared session must not fill its opener's private quota (P9).
	bytes    [2]uint64
	attached uint64 // sessions with a client
}

// usageKeys returns the keys in Store.usage for an identity and an address; a key is 0
// if its input is empty. The keys are hashes, to keep the map small with a million
// users.
func usageKeys(identity string, address []byte) (keys [2]uint64) {
	if identity != "" {
		keys[0] = xxhash.Sum64String(identity) | 1
	}
	if len(address) > 0 {
		keys[1] = xxhash.Sum64(address) &^ 1
	}
	return keys
}

// addUsage adds the given deltas, which may be negative, to the usage of the row's
// identity and address.
func (s *Store) addUsage(r *row, sessions int, bytes int64, attached int) {
	for _, key := range usageKeys(r.identity, r.address) {
		if key == 0 {
			continue
		}
		u := s.usage[key]
		u.sessions += uint64(sessions)
		u.bytes[asInt(r.shared)] += uint64(bytes)
		u.attached += uint64(attached)
		if u.sessions == 0 {
			delete(s.usage, key)
			continue
		}
		s.usage[key] = u
	}
}

// wouldBeExceeded reports whether adding the given sessions and bytes to u would exceed q.
func (q quota) wouldBeExceeded(u usage, sessions, bytes int, shared bool) bool {
	return q.sessions > 0 && sessions > 0 && u.sessions+uint64(sessions) > q.sessions ||
		q.bytes > 0 && bytes > 0 && u.bytes[asInt(shared)]+uint64(bytes) > q.bytes
}

// wouldExceedQuota reports whether more bytes in a session would exceed the quota of its identity or address.
func (s *Store) wouldExceedQuota(r *row, bytes int) bool {
	for i, key := range usageKeys(r.identity, r.address) {
		if key != 0 && s.quotas[i].wouldBeExceeded(s.usage[key], 0, bytes, r.shared) {
			return true
		}
	}
	return false
}

// QuotaAllowsListener reports whether the session quotas allow one more listener for an identity
// and an address. Their attached sessions and their existing listeners, ofIdentity and
// ofAddress, count against the quotas.
func (s *Store) QuotaAllowsListener(identity string, address []byte, ofIdentity, ofAddress int) bool {
	listeners := [2]int{ofIdentity, ofAddress}
	for i, key := range usageKeys(identity, address) {
		if key != 0 && s.quotas[i].wouldBeExceeded(usage{sessions: s.usage[key].attached}, listeners[i]+1, 0, false) {
			return false
		}
	}
	return true
}

// Quotas returns the quota per identity and the quota per address. Each is nil if
// unset.
func (s *Store) Quotas() (identity, address *wire.Quota) {
	return s.quotas[0].proto(), s.quotas[1].proto()
}

// KeyQuotas returns the quotas on Redis keys, sorted by prefix, and the bytes used
// under each.
func (s *Store) KeyQuotas() (list []*wire.KeyQuota, used []uint64) { return s.space.Quotas() }
