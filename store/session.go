package store

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetClaim, applyClaim,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersLag})
	declare((*wire.Command).GetLocate, applyLocate,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersLag})
	declare((*wire.Command).GetAssign, applyAssign,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: waitsForRecovery, followers: followersAwait})
	declare((*wire.Command).GetNoteRun, applyNoteRun,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersLag})
}

// findSession returns the session with the given id for editing. It sets res.Before and res.After to the session's
// version (Session.Change). If there is no such session, or its deadline has passed (S16), it returns nil, and sets res.Code to
// the reason.
func findSession(tx *state.Tx, id string, res *wire.Result) *state.Session {
	s := findStoredSession(tx, id, res)
	if s != nil && tx.CountsAsExpired(s) {
		res.Code = wire.Code_SESSION_EXPIRED
		return nil
	}
	return s
}

// findStoredSession is like findSession, but also returns a session whose deadline has passed.
func findStoredSession(tx *state.Tx, id string, res *wire.Result) *state.Session {
	s := tx.Edit(id)
	if s == nil {
		res.Code = tx.MissingSessionCode(id)
		return nil
	}
	res.Before, res.After = s.Change, s.Change
	return s
}

// ownersCommand is a command that a session's owner proposes.
type ownersCommand interface {
	GetSession() string
	GetEpoch() uint64
	GetOwner() *wire.Owner
}

// findOwnedSession returns, for editing, the session that a command of its owner names. The command's epoch and owner
// must match the session, and the owner's incarnation must be current and not fenced (S2). Otherwise findOwnedSession
// returns nil and sets res.Code.
func findOwnedSession(tx *state.Tx, c ownersCommand, res *wire.Result) *state.Session {
	s := findSession(tx, c.GetSession(), res)
	if s == nil {
		return nil
	}
	if res.Code = checkOwner(&tx.Reader, s, c); res.Code != wire.Code_OK {
		return nil
	}
	return s
}

// checkOwner returns OK if a command comes from the session's valid owner, in its present epoch.
func checkOwner(r *state.Reader, s *state.Session, c ownersCommand) wire.Code {
	switch {
	case s.IsAsleep(): // its epoch has ended
		return wire.Code_STALE_EPOCH
	case s.Epoch != c.GetEpoch():
		return wire.Code_STALE_EPOCH
	case s.Owner != state.OwnerOf(c.GetOwner()) || !r.IsValid(s.Owner):
		return wire.Code_STALE_INCARNATION
	case r.ExpiredInOutage(s), r.IsPastDeadline(s):
		return wire.Code_SESSION_EXPIRED
	}
	return wire.Code_OK
}

// markChanged records that the current command has changed the session. It sets s.Change, which serves as the session's
// version, to the command's position in the log, and reports the new version in res.After.
func markChanged(tx *state.Tx, s *state.Session, res *wire.Result) {
	s.Change = tx.Position()
	res.After = s.Change
}

// reportSession puts the session's epoch and a description of the session into res. The owner builds its activation
// from that description. A replica whose results nobody reads omits the description.
func reportSession(tx *state.Tx, s *state.Session, res *wire.Result) {
	res.Epoch = s.Epoch
	if tx.NeedsResults {
		res.Row = tx.Describe(s)
	}
}

// applyClaim changes nothing. It returns the session in res if the proposer is still its owner in the given epoch, so
// that the owner can build or refresh its activation.
func applyClaim(tx *state.Tx, c *wire.Claim, res *wire.Result) {
	if s := findOwnedSession(tx, c, res); s != nil {
		reportSession(tx, s, res)
	}
}

// TryClaim returns the result that the Claim c would have in the log, or nil if the owner must propose c. The caller must
// make sure that the replica r has applied all commands that the owner has proposed for the session (F2).
func TryClaim(r *state.Reader, c *wire.Claim) *wire.Result {
	if s := findSettledSession(r, c); s != nil {
		return unloggedResult(r, s)
	}
	return nil
}

// findSettledSession returns the session that a command of its valid owner names. It returns nil otherwise, and also
// during a move, whose target may end the epoch at any moment.
func findSettledSession(r *state.Reader, c ownersCommand) *state.Session {
	s := r.Header(c.GetSession())
	if s == nil || checkOwner(r, s, c) != wire.Code_OK || s.Migration != 0 || r.IsSourceOfBatch(s.Owner) {
		return nil
	}
	return s
}

// unloggedResult returns the result of a command that only describes the session s, at the position of the replica r.
func unloggedResult(r *state.Reader, s *state.Session) *wire.Result {
	return &wire.Result{Position: r.Position(), Before: s.Change, After: s.Change, Epoch: s.Epoch, Row: r.Describe(s)}
}

func applyLocate(tx *state.Tx, c *wire.Locate, res *wire.Result) {
	res.Location = tx.Location(c.GetSession())
}

// applyAssign gives a new owner to a session that has no valid owner (S2). It is never refused for lack of space. The
// result does not describe the session, because one entry may assign thousands of sessions.
func applyAssign(tx *state.Tx, c *wire.Assign, res *wire.Result) {
	s, to := findSession(tx, c.GetSession(), res), state.OwnerOf(c.GetOwner())
	if s == nil {
		return
	}
	if res.Code = checkAssign(tx, s, c.GetReplaces(), to); res.Code != wire.Code_OK {
		return
	}
	reassign(tx, s, to, c)
	detachAllClients(tx, s, c.GetReturnUs())
	markChanged(tx, s, res)
	res.Epoch = s.Epoch
}

// checkAssign returns OK if the session s may go to the given worker without the consent of its former owner. The
// session must still be in the given epoch and have no valid owner, and the new owner must be valid and able to read
// the version of the session's state.
func checkAssign(tx *state.Tx, s *state.Session, epoch uint64, to state.Owner) wire.Code {
	switch {
	case s.IsLogin():
		return wire.Code_BAD_SESSION_ID
	case s.Epoch != epoch:
		return wire.Code_STALE_EPOCH
	case tx.IsValid(s.Owner):
		return wire.Code_OWNER_VALID
	case tx.AwaitsFormerClusterLeases():
		return wire.Code_RETRY
	case !tx.IsValid(to):
		return wire.Code_TARGET_STALE
	case !tx.CanRead(to, s):
		return wire.Code_STATE_TOO_NEW
	}
	return wire.Code_OK
}

// assignCause is what the commands Assign and Inherit say about the cause of a change of owner. It is recorded in the
// session's history of owners.
type assignCause interface {
	GetReason() string
	GetBy() string
	GetProcessEnded() bool
}

// reassign gives a session to a new owner after checkAssign. It also aborts the session's migration; otherwise a late
// pivot could take the session from the new owner.
func reassign(tx *state.Tx, s *state.Session, to state.Owner, c assignCause) {
	abortMigrationOf(tx, s, "session reassigned")
	change := &wire.OwnerChange{Reason: truncateNote(c.GetReason()), By: truncateNote(c.GetBy()), ProcessEnded: c.GetProcessEnded()}
	tx.AssignOwner(s, to, change)
}

// applyNoteRun records which handlers the owner is running that are suspected of crashing the process. If the owner
// crashes, the next owner finds the record, and so knows which handlers ran at the time. The commands are numbered, so
// a delayed command cannot bring back a run that has ended. s.Change, the version of the owner's copy of the session,
// stays the same, because that copy does not depend on the record.
func applyNoteRun(tx *state.Tx, c *wire.NoteRun, res *wire.Result) {
	switch s := findOwnedSession(tx, c, res); {
	case s == nil:
	case len(c.GetSuspects()) > wire.SuspectsBytesMax:
		res.Code = wire.Code_BAD_REQUEST
	case c.GetNumber() <= s.SuspectsNumber:
		res.Duplicate = true
	default:
		s.Suspects, s.SuspectsNumber = c.GetSuspects(), c.GetNumber()
	}
}
