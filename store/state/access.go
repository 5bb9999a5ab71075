package state

import "github.com/baton-cluster/baton/internal/wire"

// Access describes the credentials with which a client was admitted to a session: its identity, and either the version
// of the session's secret that it knew, or its login. CheckAccess decides whether they are still valid.
type Access struct {
	Identity string
	IssuedUS int64 // when the credentials were issued, in Unix microseconds; 0 if unknown
	// FirstEpoch and SecretVersion are the values that the session had when the client's secret was checked. FirstEpoch
	// distinguishes the session from later ones with the same id. If it is 0, any session with the id matches.
	FirstEpoch, SecretVersion uint64
	// MayBeNewer is set if the secret may have been checked on a replica that is ahead of the one that CheckAccess
	// reads. A higher FirstEpoch or SecretVersion than this replica knows is then accepted.
	MayBeNewer bool
	// Login is set if the application has admitted the client by its user's login, without the session's secret.
	// SecretVersion is then ignored.
	Login *wire.Login
}

// AccessState is the replicated state that CheckAccess reads. A Reader implements it. For a session in another cell,
// the caller passes a copy of the same facts, fetched from that cell.
type AccessState interface {
	Location(session string) *wire.Location
	Revoked(session, identity string, issuedUS int64) bool
}

// CheckAccess returns OK if a client's access to a session is still valid (P7). Otherwise it returns:
//
//	SESSION_CLOSED  the id now belongs to another session
//	BAD_SECRET      the session's secret was replaced
//	REVOKED         a revocation covers the client's credentials
//	RETRY           the application must authorize the client's login again
//
// If no session has the id, only revocations are checked. The commands in the log, the owner of a session and the HTTP
// API all use this function, so that they agree.
func CheckAccess(st AccessState, session string, a Access) wire.Code {
	s, loginCounts := st.Location(session), true
	switch {
	case !s.Found, a.MayBeNewer && s.FirstEpoch < a.FirstEpoch:
	case a.FirstEpoch != 0 && s.FirstEpoch != a.FirstEpoch:
		return wire.Code_SESSION_CLOSED
	case a.Login != nil:
		loginCounts = a.Login.Counts(a.Identity, s.Recovery, s.Expulsions)
	case s.SecretVersion > a.SecretVersion, s.SecretVersion < a.SecretVersion && !a.MayBeNewer:
		return wire.Code_BAD_SECRET
	}
	if st.Revoked(session, a.Identity, a.IssuedUS) {
		return wire.Code_REVOKED
	}
	if !loginCounts {
		return wire.Code_RETRY
	}
	return wire.Code_OK
}

// CheckGrant returns OK if the access to a session that a client was granted, g, is still valid. Otherwise it returns
// the code of CheckAccess, such as REVOKED or BAD_SECRET. Set mayBeNewer if g may have been granted on a later
// state than st, so that a secret which st does not know yet is not refused.
func CheckGrant(st AccessState, session string, g *wire.Grant, mayBeNewer bool) wire.Code {
	return CheckAccess(st, session, Access{
		Identity:      g.GetIdentity(),
		IssuedUS:      g.GetIssuedUs(),
		FirstEpoch:    g.GetFirstEpoch(),
		SecretVersion: g.GetSecretVersion(),
		MayBeNewer:    mayBeNewer,
		Login:         g.GetLogin(),
	})
}
