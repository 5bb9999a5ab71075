package state

import "github.com/baton-cluster/baton/internal/wire"

// Access is what a client has proved: who it is, and which secret of which session it had, or what its login gave it.
type Access struct {
	Identity string
	IssuedUS int64 // Unix time of its credentials, or 0 if that is unknown
	// FirstEpoch and SecretVersion are those of the session when the secret was checked. FirstEpoch 0 stands for the
	// session that has the id now.
	FirstEpoch, SecretVersion uint64
	// MayBeNewer is set if the secret may have been checked against a later state than the reader's.
	MayBeNewer bool
	// Login is set if the client has no secret. SecretVersion then means nothing.
	Login *wire.Login
}

// AccessState is what CheckAccess reads: a Reader, or a copy of these facts from a session's cell.
type AccessState interface {
	Location(session string) *wire.Location
	Revoked(session, identity string, issuedUS int64) bool
}

// CheckAccess returns OK if access to a session is still valid (P7). Otherwise it returns SESSION_CLOSED if another
// session has the id, BAD_SECRET, REVOKED, or RETRY if a login must be authorized again.
// If no session has the id, only revocations count.
//
// The log, the owner of a session and the HTTP API all decide by this function.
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
