package state

import (
	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Usage holds the totals of the sessions of one identity, address or API token.
type Usage struct {
	Sessions int64
	// PrivateBytes and SharedBytes are the sizes of the private and of the shared sessions. The quota applies to each
	// separately, because the other members of a shared session must not be able to fill its opener's quota for private
	// sessions (P9).
	PrivateBytes, SharedBytes int64
	// ParkedBytes is the size of the parked streams. It is not part of the sizes above, because a Write cannot delete the
	// streams of another session when it needs their space. MayParkStream bounds it.
	ParkedBytes int64
}

// These sums hold the Usage of each identity, address and API token. Their keys are hashes of those names, to keep the
// sums small with a million users.
var (
	usageOfIdentity = &table.Sum[Session]{ID: 33, Term: func(k table.Key, s *Session) (table.Key, table.Counts) {
		if s.Identity == "" {
			return nil, table.Counts{}
		}
		return k.Uint(xxhash.Sum64String(s.Identity)), s.usage(!s.Shared, s.Shared)
	}}
	usageOfAddress = &table.Sum[Session]{ID: 34, Term: func(k table.Key, s *Session) (table.Key, table.Counts) {
		if len(s.Address) == 0 {
			return nil, table.Counts{}
		}
		return k.Uint(xxhash.Sum64(s.Address)), s.usage(!s.Shared, s.Shared)
	}}
	// usageOfToken counts each session's bytes as both private and shared, so that one limit applies to all sessions of
	// an API token.
	usageOfToken = &table.Sum[Session]{ID: 36, Term: func(k table.Key, s *Session) (table.Key, table.Counts) {
		if s.Token == "" {
			return nil, table.Counts{}
		}
		return k.Uint(xxhash.Sum64String(s.Token)), s.usage(true, true)
	}}
)

func (s *Session) usage(asPrivate, asShared bool) table.Counts {
	bytes := int64(s.Bytes() - s.parkedBytes)
	return table.Counts{1, bytes * one(asPrivate), bytes * one(asShared), int64(s.parkedBytes + s.parked*wire.StreamRecordBytes)}
}

// Allowance is the quota of one identity, address or API token, with its usage. Quota is nil if there is no limit.
type Allowance struct {
	Quota *wire.Quota
	Usage
}

func (r *Reader) allowance(q *wire.Quota, sum *table.Sum[Session], hash uint64) Allowance {
	n := sum.Get(r, table.NewKey().Uint(hash))
	return Allowance{q, Usage{n[0], n[1], n[2], n[3]}}
}

// Allowances returns the quota and the usage of an identity, and those of a network address. An empty identity or
// address has no limit.
func (r *Reader) Allowances(identity string, address []byte) (ofIdentity, ofAddress Allowance) {
	if q := r.cluster.GetIdentityQuota(); q != nil && identity != "" {
		ofIdentity = r.allowance(q, usageOfIdentity, xxhash.Sum64String(identity))
	}
	if q := r.cluster.GetAddressQuota(); q != nil && len(address) > 0 {
		ofAddress = r.allowance(q, usageOfAddress, xxhash.Sum64(address))
	}
	return ofIdentity, ofAddress
}

// TokenAllowance returns the quota and the usage of the API token with the given name. There is no limit if no token
// has that name.
func (r *Reader) TokenAllowance(name string) Allowance {
	if name != "" {
		if q := r.APITokenByName(name).GetQuota(); q != nil {
			return r.allowance(q, usageOfToken, xxhash.Sum64String(name))
		}
	}
	return Allowance{}
}

// WouldBeExceeded reports whether adding the given numbers of sessions and bytes would exceed the quota. shared says
// whether the bytes are added to a shared session, which counts separately from private ones.
func (a Allowance) WouldBeExceeded(sessions, bytes int, shared bool) bool {
	used := a.PrivateBytes
	if shared {
		used = a.SharedBytes
	}
	return a.Quota.GetSessions() > 0 && sessions > 0 && uint64(a.Sessions)+uint64(sessions) > a.Quota.GetSessions() ||
		a.Quota.GetBytes() > 0 && bytes > 0 && uint64(used)+uint64(bytes) > a.Quota.GetBytes()
}

// WouldExceedQuota reports whether more bytes in a session would exceed the quota of its identity, address or token.
func (r *Reader) WouldExceedQuota(s *Session, bytes int) bool {
	if bytes <= 0 {
		return false
	}
	ofIdentity, ofAddress := r.Allowances(s.Identity, s.Address)
	return ofIdentity.WouldBeExceeded(0, bytes, s.Shared) || ofAddress.WouldBeExceeded(0, bytes, s.Shared) ||
		r.TokenAllowance(s.Token).WouldBeExceeded(0, bytes, s.Shared)
}

// MayParkStream reports whether a session would be within its quotas if parked streams counted too. A stream counts until
// it is parked, so this bounds the parked streams by the size of the quota (P9).
func (r *Reader) MayParkStream(session string) bool {
	s := r.Header(session)
	if s == nil {
		return false
	}
	fits := func(a Allowance) bool { return !a.WouldBeExceeded(0, int(a.ParkedBytes), s.Shared) }
	ofIdentity, ofAddress := r.Allowances(s.Identity, s.Address)
	return fits(ofIdentity) && fits(ofAddress) && fits(r.TokenAllowance(s.Token))
}

// Quotas returns the quota per identity and the quota per address. Each is nil if unset.
func (r *Reader) Quotas() (identity, address *wire.Quota) {
	return r.cluster.GetIdentityQuota(), r.cluster.GetAddressQuota()
}
