package store

import (
	"cmp"

	"github.com/baton-cluster/baton/internal/wire"
)

// revocationSweepMax bounds how many lapsed revocations one entry removes (S6).
const revocationSweepMax = 1024

// revocation is an immutable wire.Revocation. An empty session or identity matches all
// sessions or identities.
//
// A record with an identity outlives its session, because a shared session may be
// opened again with the same secret. A record without an identity is removed when the
// session ends or its secret is replaced.
type revocation struct {
	session, identity string
	issuedUS          int64
	untilUS           uint64
	by                string
	hash              uint64
}

func lessRevocation(a, b *revocation) bool {
	return cmp.Or(cmp.Compare(a.session, b.session), cmp.Compare(a.identity, b.identity)) < 0
}

func lessRevocationExpiry(a, b *revocation) bool {
	if a.untilUS != b.untilUS {
		return a.untilUS < b.untilUS
	}
	return lessRevocation(a, b)
}

func (v *revocation) proto() *wire.Revocation {
	return &wire.Revocation{Session: v.session, Identity: v.identity, IssuedUs: v.issuedUS, UntilUs: v.untilUS, By: v.by}
}

func revocationOf(p *wire.Revocation) *revocation {
	return &revocation{session: p.GetSession(), identity: p.GetIdentity(), issuedUS: p.GetIssuedUs(), untilUS: p.GetUntilUs(), by: p.GetBy()}
}

func (h *hasher) hashRevocation(v *revocation) uint64 {
	h.start(tagRevocation, 0)
	h.addString(v.session)
	h.addString(v.identity)
	h.addUint64(uint64(v.issuedUS))
	h.addUint64(v.untilUS)
	h.addString(v.by)
	return h.sum()
}

// Revoked reports whether credentials of identity, issued at the Unix time issuedUS, are revoked
// for a session. Credentials of unknown age have issuedUS 0.
func (s *Store) Revoked(session, identity string, issuedUS int64) bool {
	if s.revocations.Len() == 0 {
		return false
	}
	for _, key := range [...]revocation{{session: session}, {identity: identity}, {session: session, identity: identity}} {
		if v, ok := s.revocations.Get(&key); ok && issuedUS <= v.issuedUS {
			return true
		}
	}
	return false
}

// Revocations returns up to limit records that follow the record of session and identity, ordered
// by session and then by identity. Two empty strings come before all records.
func (s *Store) Revocations(session, identity string, limit int) (list []*wire.Revocation) {
	s.revocations.Ascend(&revocation{session: session, identity: identity + "\x00"}, func(v *revocation) bool {
		list = append(list, v.proto())
		return len(list) < limit
	})
	return list
}

// SessionRevocations returns the records that name a session, ordered by identity.
func (s *Store) SessionRevocations(session string) (list []*wire.Revocation) {
	for _, v := range s.revocationsOf(session) {
		list = append(list, v.proto())
	}
	return list
}

// RevocationCount returns the number of revocation records.
func (s *Store) RevocationCount() int { return s.revocations.Len() }

func (s *Store) applyRevoke(c *wire.Revoke, res *wire.Result) {
	v := &revocation{session: c.GetSession(), identity: c.GetIdentity(), issuedUS: c.GetIssuedUs(), by: truncateNote(c.GetBy())}
	var untilUS uint64
	if c.GetLifeUs() != 0 {
		untilUS = saturatingAdd(s.timeUS, c.GetLifeUs())
	}
	_, exists := s.revocations.Get(v)
	switch {
	case v.session == "" && v.identity == "", v.session != "" && checkSessionID(v.session) != wire.Code_OK,
		len(v.identity) > wire.IdentityBytesMax, v.issuedUS <= 0:
		res.Code = wire.Code_BAD_REQUEST
	case v.identity == "" && s.row(v.session) == nil:
		res.Code = s.missingSessionCode(v.session)
	case v.identity == "" && c.GetFirstEpoch() != 0 && c.GetFirstEpoch() != s.row(v.session).firstEpoch:
		res.Code = wire.Code_SESSION_CLOSED
	case v.session != "" && s.checkHome(v.session) != wire.Code_OK:
		res.Code = wire.Code_OTHER_CELL
	case !exists && s.revocations.Len() >= wire.RevocationsMax:
		res.Code = wire.Code_TOO_MANY
	default:
		s.mergeRevocation(v, untilUS)
	}
}

// mergeRevocation adds v, which lasts until the log time untilUS, or for ever if that is 0. It never weakens an
// existing record.
func (s *Store) mergeRevocation(v *revocation, untilUS uint64) {
	v.untilUS = untilUS
	if old, exists := s.revocations.Get(v); exists {
		v.issuedUS = max(v.issuedUS, old.issuedUS)
		if old.untilUS == 0 || v.untilUS != 0 && v.untilUS < old.untilUS {
			v.untilUS = old.untilUS
		}
		s.removeRevocation(old)
	}
	s.addRevocation(v)
	s.emitEvent(Event{Kind: EventAccess, Session: v.session, Identity: v.identity})
}

// revocationsOf returns the records that name a session.
func (s *Store) revocationsOf(session string) (list []*revocation) {
	s.revocations.Ascend(&revocation{session: session}, func(v *revocation) bool {
		if v.session == session {
			list = append(list, v)
		}
		return v.session == session
	})
	return list
}

func (s *Store) applyLiftRevocation(c *wire.LiftRevocation, res *wire.Result) {
	if c.GetSession() == "" && c.GetIdentity() == "" {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	if c.GetSession() != "" && s.checkHome(c.GetSession()) != wire.Code_OK {
		res.Code = wire.Code_OTHER_CELL
		return
	}
	if v, ok := s.revocations.Get(&revocation{session: c.GetSession(), identity: c.GetIdentity()}); ok && v.issuedUS != c.GetIssuedUs() {
		res.Code, res.Current = wire.Code_CHANGE_MISMATCH, uint64(v.issuedUS)
		return
	}
	res.Duplicate = !s.liftRevocation(c.GetSession(), c.GetIdentity())
}

// applyReplaceSecret replaces a session's secret. It leaves the row's change position
// alone, because the owner's copy of the session does not depend on the secret.
func (s *Store) applyReplaceSecret(c *wire.ReplaceSecret, res *wire.Result) {
	r := s.row(c.GetSession())
	switch {
	case r == nil:
		res.Code = s.missingSessionCode(c.GetSession())
	case !validLabel(string(c.GetSecretHash())):
		res.Code = wire.Code_BAD_REQUEST
	case r.firstEpoch != c.GetFirstEpoch():
		res.Code = wire.Code_CHANGE_MISMATCH
	case string(r.secretHash) == string(c.GetSecretHash()):
		res.Duplicate = true
	case r.secretVersion != c.GetVersion():
		res.Code = wire.Code_CHANGE_MISMATCH
	default:
		r, keys := s.beginRowEdit(r)
		r.secretHash = c.GetSecretHash()
		r.secretVersion++
		s.endRowEdit(r, keys)
		s.liftRevocation(r.id, "")
		s.emitEvent(Event{Kind: EventAccess, Session: r.id})
	}
}

// liftRevocation removes a record, and reports whether it existed.
func (s *Store) liftRevocation(session, identity string) bool {
	v, ok := s.revocations.Get(&revocation{session: session, identity: identity})
	if ok {
		s.removeRevocation(v)
	}
	return ok
}

func (s *Store) addRevocation(v *revocation) {
	v.hash = s.h.hashRevocation(v)
	s.sum ^= v.hash
	s.revocations.Set(v)
	s.identityRevocations.toggle(v)
	if v.untilUS != 0 {
		s.lapsing.Set(v)
	}
}

func (s *Store) removeRevocation(v *revocation) {
	s.sum ^= v.hash
	s.revocations.Delete(v)
	s.identityRevocations.toggle(v)
	s.lapsing.Delete(v)
}

func (s *Store) sweepRevocations() {
	for range revocationSweepMax {
		v, ok := s.lapsing.Min()
		if !ok || v.untilUS > s.timeUS {
			return
		}
		s.removeRevocation(v)
	}
}
