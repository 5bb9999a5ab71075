package store

import (
	"math"
	"time"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/wire"
)

// findRowForOwner returns the row for a command from a session's owner (S2). The session must
// exist, epoch and owner must match the row, and the owner's incarnation must be
// current and not fenced. Otherwise it returns nil and sets res.Code. It also sets
// res.Before and res.After.
func (s *Store) findRowForOwner(id string, epoch uint64, o *wire.Owner, res *wire.Result) *row {
	s.searchKey.id = id
	e, ok := s.sessions.Get(slot{live: &s.searchKey})
	if !ok {
		res.Code = s.missingSessionCode(id)
		return nil
	}
	r := s.rowOf(e)
	res.Before, res.After = r.change, r.change
	switch {
	case r.epoch != epoch:
		res.Code = wire.Code_STALE_EPOCH
		return nil
	case r.owner != ownerOf(o) || !s.isValidOwner(r.owner):
		res.Code = wire.Code_STALE_INCARNATION
		return nil
	case s.expiredInOutage(r):
		res.Code = wire.Code_SESSION_EXPIRED
		return nil
	}
	return r
}

// markChanged sets the row's change position to the log position of the current command, and
// reports it in res.
func (s *Store) markChanged(r *row, res *wire.Result) {
	r.change = s.position
	res.After = r.change
}

// assignOwner gives the row a new epoch and owner and records the change. The caller
// updates attachments and TTL.
func (s *Store) assignOwner(r *row, to owner, c ownerChange) {
	c.from = r.owner.worker
	r.epoch = s.allocateEpoch()
	r.owner = to
	c.epoch, c.owner = r.epoch, to
	c.index, c.wallUS = s.index, s.wallUS
	r.addHistory(&s.h, c)
	s.emitEvent(Event{Kind: EventSession, Session: r.id, Worker: to.worker})
}

// reasonOpened is the reason in the history entry of a session's first owner.
const reasonOpened = "opened"

func (s *Store) applyOpen(c *wire.OpenSession, res *wire.Result) {
	id := c.GetSession()
	defer func() {
		if res.Code == wire.Code_OK || res.Code == wire.Code_SESSION_EXISTS {
			res.RecordVersion = s.cells.record().GetVersion()
		}
	}()
	if r := s.row(id); r != nil && string(r.nonce) == string(c.GetNonce()) {
		res.Duplicate = true
		res.Before, res.After = r.change, r.change
		res.Epoch = r.epoch
		res.Row = r.proto()
		return
	}
	if res.Code = s.checkOpen(c); res.Code != wire.Code_OK {
		if res.Code == wire.Code_OPEN_TOO_LATE {
			res.TimeUs = s.openClockUS()
		}
		res.Code = s.rememberRefusedOpen(c, res.Code)
		return
	}
	replaced, code := s.planOpen(c)
	if code != wire.Code_OK {
		res.Code = s.rememberRefusedOpen(c, code)
		return
	}
	for _, old := range replaced {
		s.endSession(old, wire.Code_SESSION_EXPIRED, "session expired")
	}
	r := newRow(id)
	r.secretHash = c.GetSecretHash()
	r.ttlUS = c.GetTtlUs()
	r.shared = c.GetShared()
	r.identity, r.address = c.GetIdentity(), c.GetAddress()
	r.nonce = c.GetNonce()
	r.openDeadlineUS = c.GetDeadlineUs()
	r.expiresUS = saturatingAdd(s.timeUS, r.ttlUS) // a new session counts as detached (S8)
	r.chargeBytes(len(id) + len(r.identity) + len(r.address))
	r.opened = s.slotVersionForOpen(id)
	s.skipToOwnFirstEpoch()
	s.assignOwner(r, ownerOf(c.GetOwner()), ownerChange{reason: reasonOpened, by: truncateNote(c.GetBy())})
	r.firstEpoch, r.recovery, r.stateVersion = r.epoch, s.currentRecovery(), s.worker(r.owner.worker).stateVersion
	s.markChanged(r, res)
	s.addRow(r)
	res.Epoch = r.epoch
	res.Row = r.proto()
}

// checkOpen returns OK, or the code that refuses a new session. The order matters: a
// repeated Open of a closed session reports how it ended, even past the deadline.
func (s *Store) checkOpen(c *wire.OpenSession) wire.Code {
	id := c.GetSession()
	if code := checkSessionID(id); code != wire.Code_OK {
		return code
	}
	if old, ok := s.closed.Get(&closed{session: id, nonce: string(c.GetNonce())}); ok {
		return old.why
	}
	if old, ok := s.closed.Get(refusalOf(c)); ok {
		return old.why
	}
	switch {
	case !validLabel(string(c.GetNonce())), !validLabel(string(c.GetSecretHash())), len(c.GetIdentity()) > wire.IdentityBytesMax, len(c.GetAddress()) > wire.AddressBytesMax:
		return wire.Code_BAD_REQUEST
	case c.GetTtlUs() < uint64(wire.TTLMin/time.Microsecond), c.GetTtlUs() > uint64(wire.TTLMax/time.Microsecond):
		return wire.Code_BAD_REQUEST
	case s.checkHome(id) != wire.Code_OK:
		return wire.Code_OTHER_CELL
	case s.openClockUS() > c.GetDeadlineUs():
		return wire.Code_OPEN_TOO_LATE
	case s.row(id) != nil:
		return wire.Code_SESSION_EXISTS
	case s.awaitsFormerClusterLeases(), s.holdsOpen(id):
		return wire.Code_RETRY
	case !s.isValidOwner(ownerOf(c.GetOwner())):
		return wire.Code_STALE_INCARNATION
	case s.Revoked(id, c.GetIdentity(), c.GetIssuedUs()):
		return wire.Code_REVOKED
	case s.wouldExceedBudget(newSessionBytes(c)):
		return wire.Code_BUDGET_EXCEEDED
	}
	return wire.Code_OK
}

// newSessionBytes returns the bytes that a new session counts against the byte budget.
func newSessionBytes(c *wire.OpenSession) int {
	return wire.SessionBytesFixed + len(c.GetSession()) + len(c.GetIdentity()) + len(c.GetAddress())
}

// wouldExceedBudget reports whether growing by n bytes would pass the byte budget (S9).
func (s *Store) wouldExceedBudget(n int) bool {
	return n > 0 && int64(n) > s.budgetLeft()
}

// budgetLeft returns the unused part of the byte budget. It is negative if sessions and
// keys exceed the budget.
func (s *Store) budgetLeft() int64 {
	return int64(min(s.byteBudget, math.MaxInt64)) - int64(s.used+s.space.UsedBytes())
}

// checkSessionID is the part of wire.CheckSessionID that is the same in all builds. Which
// runes are printable depends on the Go release's Unicode tables, so that check happens
// before a command is proposed.
func checkSessionID(id string) wire.Code {
	if id == "" || len(id) > wire.SessionIDBytesMax || !utf8.ValidString(id) {
		return wire.Code_BAD_SESSION_ID
	}
	for i := range len(id) {
		if id[i] < 0x20 || id[i] == 0x7f {
			return wire.Code_BAD_SESSION_ID
		}
	}
	return wire.Code_OK
}

// applyClaim handles an owner's request for its session's row, from which it builds its
// in-memory copy. It changes nothing.
func (s *Store) applyClaim(c *wire.Claim, res *wire.Result) {
	if r := s.findRowForOwner(c.GetSession(), c.GetEpoch(), c.GetOwner(), res); r != nil {
		res.Epoch = r.epoch
		res.Row = r.proto()
	}
}

func (s *Store) applyClose(c *wire.CloseSession, res *wire.Result) {
	if r := s.findRowForOwner(c.GetSession(), c.GetEpoch(), c.GetOwner(), res); r != nil {
		s.endSession(r, wire.Code_SESSION_CLOSED, "session closed")
		res.After = s.position
	}
}

// applyExpire checks the TTL again, because the session may have changed since the
// leader proposed the command.
func (s *Store) applyExpire(c *wire.Expire, res *wire.Result) {
	r := s.row(c.GetSession())
	if r == nil {
		res.Code = s.missingSessionCode(c.GetSession())
		return
	}
	res.Before, res.After = r.change, r.change
	switch {
	case r.epoch != c.GetEpoch():
		res.Code = wire.Code_STALE_EPOCH
	case r.isInUse() || r.expiresUS > s.timeUS:
		res.Code = wire.Code_RETRY
	case s.expiryOf(r) > s.timeUS:
		r, keys := s.beginRowEdit(r)
		r.expiresUS = s.expiryOf(r)
		res.TimeUs = r.expiresUS
		s.endRowEdit(r, keys)
	case s.awaitsRecoveredClients() && !s.expiredInOutage(r):
		res.Code = wire.Code_RETRY
	case c.GetAnnounce() && s.announceExpiry(r):
	default:
		s.endSession(r, wire.Code_SESSION_EXPIRED, "session expired")
		res.After = s.position
	}
}

// applyAssign gives a session without a valid owner a new owner (S2). It also aborts
// the session's migration; otherwise a late pivot could take the session from the new
// owner. The result has no row, because after a crash one entry may assign thousands of
// sessions.
func (s *Store) applyAssign(c *wire.Assign, res *wire.Result) {
	r := s.row(c.GetSession())
	if r == nil {
		res.Code = s.missingSessionCode(c.GetSession())
		return
	}
	res.Before, res.After = r.change, r.change
	to := ownerOf(c.GetOwner())
	switch {
	case r.epoch != c.GetReplaces():
		res.Code = wire.Code_STALE_EPOCH
		return
	case s.isValidOwner(r.owner):
		res.Code = wire.Code_OWNER_VALID
		return
	case s.awaitsFormerClusterLeases():
		res.Code = wire.Code_RETRY
		return
	case !s.isValidOwner(to):
		res.Code = wire.Code_TARGET_STALE
		return
	case !s.canRead(to, r):
		res.Code = wire.Code_STATE_TOO_NEW
		return
	}
	r, keys := s.beginRowEdit(s.abortMigrationOf(r, "session reassigned"))
	s.assignOwner(r, to, ownerChange{reason: truncateNote(c.GetReason()), by: truncateNote(c.GetBy()), processEnded: c.GetProcessEnded()})
	s.detachAllClients(r, c.GetReturnUs())
	s.markChanged(r, res)
	s.endRowEdit(r, keys)
	res.Epoch = r.epoch
}

// applyNoteRun records which suspected handlers the owner is running. If the owner crashes, the next
// owner finds the record. A delayed command cannot bring back a run that has ended. The row's change position
// (the log position of its last change) stays the same, because the owner's copy of the
// session does not depend on the record.
func (s *Store) applyNoteRun(c *wire.NoteRun, res *wire.Result) {
	r := s.findRowForOwner(c.GetSession(), c.GetEpoch(), c.GetOwner(), res)
	switch {
	case r == nil:
	case len(c.GetSuspects()) > wire.SuspectsBytesMax:
		res.Code = wire.Code_BAD_REQUEST
	case c.GetNumber() <= r.suspectsNumber:
		res.Duplicate = true
	default:
		r, keys := s.beginRowEdit(r)
		r.suspects, r.suspectsNumber = c.GetSuspects(), c.GetNumber()
		s.endRowEdit(r, keys)
	}
}
