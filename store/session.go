package store

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetClaim, applyClaim, properties{1, afterInit, anyCell, runsInRecovery, followersLag})
	declare((*wire.Command).GetLocate, applyLocate, properties{1, afterInit, anyCell, runsInRecovery, followersLag})
	declare((*wire.Command).GetAssign, applyAssign, properties{1, afterInit, anyCell, waitsForRecovery, followersAwait})
	declare((*wire.Command).GetNoteRun, applyNoteRun, properties{1, afterInit, anyCell, runsInRecovery, followersLag})
}

// findSession returns a session for editing, and sets res.Before and res.After. If there is none, it returns nil and
// sets res.Code.
func findSession(tx *state.Tx, id string, res *wire.Result) *state.Session {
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

// findOwnedSession is findSession for a command from a session's owner (S2). Epoch and owner must match the session,
// and the owner's incarnation must be current and not fenced.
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
func checkOwner(r *Reader, s *state.Session, c ownersCommand) wire.Code {
	switch {
	case s.IsAsleep(): // its epoch has ended
		return wire.Code_STALE_EPOCH
	case s.Epoch != c.GetEpoch():
		return wire.Code_STALE_EPOCH
	case s.Owner != state.OwnerOf(c.GetOwner()) || !r.IsValid(s.Owner):
		return wire.Code_STALE_INCARNATION
	case r.ExpiredInOutage(s):
		return wire.Code_SESSION_EXPIRED
	}
	return wire.Code_OK
}

// markChanged sets the session's change position to the position of the current command, and reports it in res.
func markChanged(tx *state.Tx, s *state.Session, res *wire.Result) {
	s.Change = tx.Position()
	res.After = s.Change
}

// reportSession adds the session to a result, from which its owner activates it.
func reportSession(tx *state.Tx, s *state.Session, res *wire.Result) {
	res.Epoch = s.Epoch
	if tx.NeedsResults {
		res.Row = tx.Describe(s)
	}
}

// applyClaim changes nothing.
func applyClaim(tx *state.Tx, c *wire.Claim, res *wire.Result) {
	if s := findOwnedSession(tx, c, res); s != nil {
		reportSession(tx, s, res)
	}
}

func applyLocate(tx *state.Tx, c *wire.Locate, res *wire.Result) {
	res.Location = tx.Location(c.GetSession())
}

// applyAssign gives a session without a valid owner a new owner (S2), and is never refused for space. The result has no
// row, because one entry may assign thousands of sessions.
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

// checkAssign returns OK if a session may end an epoch, and go to a new owner without the consent of its former owner.
func checkAssign(tx *state.Tx, s *state.Session, epoch uint64, to state.Owner) wire.Code {
	switch {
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

// assignCause is the part of Assign and Inherit that enters a session's history.
type assignCause interface {
	GetReason() string
	GetBy() string
	GetProcessEnded() bool
}

// reassign gives a session to a new owner after checkAssign. It also aborts the session's migration; otherwise a late
// pivot could take the session from the new owner.
func reassign(tx *state.Tx, s *state.Session, to state.Owner, c assignCause) {
	abortMigrationOf(tx, s, "session reassigned")
	tx.AssignOwner(
		s,
		to,
		&wire.OwnerChange{Reason: truncateNote(c.GetReason()), By: truncateNote(c.GetBy()), ProcessEnded: c.GetProcessEnded()},
	)
}

// applyNoteRun records which suspected handlers the owner is running. If the owner crashes, the next owner finds the
// record. A delayed command cannot bring back a run that has ended. The change position stays the same, because the
// owner's copy of the session does not depend on the record.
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
