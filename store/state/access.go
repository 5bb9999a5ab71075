package state

import "github.com/baton-cluster/baton/internal/wire"

// Access is what a client has proved: who it is, and which secret of which session it had.
type Access struct {
	Identity string
	IssuedUS int64 // Unix time of its credentials, or 0 if that is unknown
	// FirstEpoch and SecretVersion are those of the session when the secret was checked. FirstEpoch 0 stands for the
	// session that has the id now.
	FirstEpoch, SecretVersion uint64
	// MayBeNewer is set if the secret may have been checked against a later state than the reader's.
	MayBeNewer bool
}

// AccessState is what CheckAccess reads: a Reader, or a copy of these facts from a session's cell.
type AccessState interface {
	Location(session string) *wire.Location
	Revoked(session, identity string, issuedUS int64) bool
}

// CheckAccess returns OK if access to a session is still valid (P7). Otherwise it returns SESSION_CLOSED if another
// session has the id, BAD_SECRET or REVOKED. If no session has the id, only revocations count.
//
// The log, the owner of a session and the HTTP API all decide by this function.
func CheckAccess(st AccessState, session string, a Access) wire.Code {
	switch s := st.Location(session); {
	case !s.Found, a.MayBeNewer && s.FirstEpoch < a.FirstEpoch:
	case a.FirstEpoch != 0 && s.FirstEpoch != a.FirstEpoch:
		return wire.Code_SESSION_CLOSED
	case s.SecretVersion > a.SecretVersion, s.SecretVersion < a.SecretVersion && !a.MayBeNewer:
		return wire.Code_BAD_SECRET
	}
	if st.Revoked(session, a.Identity, a.IssuedUS) {
		return wire.Code_REVOKED
	}
	return wire.Code_OK
}
