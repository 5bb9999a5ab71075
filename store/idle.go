package store

import (
	"bytes"
	"cmp"

	"github.com/baton-cluster/baton/internal/wire"
)

// A user who closes a browser tab leaves a session behind and loses its secret. When an
// identity reaches its quota, its longest idle session therefore expires early to make
// room for a new session. A session is idle if it is not shared and has neither a
// client nor an alarm.

const (
	// firstAttachUS is how long a new session waits for its first client before it counts as idle.
	firstAttachUS = 10_000_000
	// replacedMax bounds the idle sessions that expire early to make room for one new session
	// (S6).
	replacedMax = 16
)

// idleKey orders idle sessions by identity, and then by age. The zero value stands for a
// session that is not idle, or has no identity.
type idleKey struct {
	holder  uint64 // hash of the identity, from usageKeys
	sinceUS uint64 // log time since which the session is idle; in the future while clients may reconnect after a failover
}

type idleSession struct {
	idleKey
	id string
}

func lessIdle(a, b idleSession) bool {
	return cmp.Or(cmp.Compare(a.holder, b.holder), cmp.Compare(a.sinceUS, b.sinceUS), cmp.Compare(a.id, b.id)) < 0
}

func idleKeyOf(r *row) idleKey {
	if r.expiresUS == 0 || r.shared || r.identity == "" {
		return idleKey{}
	}
	since := r.expiresUS - min(r.expiresUS, r.ttlUS)
	if len(r.windows) == 0 {
		since = saturatingAdd(since, firstAttachUS)
	}
	return idleKey{usageKeys(r.identity, nil)[0], since}
}

// planOpen checks the quotas of a new session, and returns the idle sessions that must expire
// to make room for it.
func (s *Store) planOpen(c *wire.OpenSession) (replaced []*row, code wire.Code) {
	keys, size := usageKeys(c.GetIdentity(), c.GetAddress()), newSessionBytes(c)
	used := [2]usage{s.usage[keys[0]], s.usage[keys[1]]}
	exceeded := func(i int) bool { return keys[i] != 0 && s.quotas[i].wouldBeExceeded(used[i], 1, size, c.GetShared()) }
	if exceeded(0) {
		s.idle.Ascend(idleSession{idleKey: idleKey{holder: keys[0]}}, func(e idleSession) bool {
			if e.holder != keys[0] || e.sinceUS > s.timeUS {
				return false
			}
			r := s.row(e.id)
			if r.identity != c.GetIdentity() { // hash collision
				return false
			}
			replaced = append(replaced, r)
			for i := range used {
				if i == 0 || bytes.Equal(r.address, c.GetAddress()) {
					used[i].sessions--
					used[i].bytes[0] -= r.bytes
				}
			}
			return exceeded(0) && len(replaced) < replacedMax
		})
	}
	if exceeded(0) || exceeded(1) {
		return nil, wire.Code_QUOTA_EXCEEDED
	}
	return replaced, wire.Code_OK
}
