package store

import (
	"cmp"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetClose, applyClose,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersLag})
	declare((*wire.Command).GetCloseUnowned, applyCloseUnowned,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: waitsForRecovery, followers: followersLag})
	declare((*wire.Command).GetExpire, applyExpire,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: waitsForRecovery, followers: followersLag})
}

func applyClose(tx *state.Tx, c *wire.CloseSession, res *wire.Result) {
	if s := findOwnedSession(tx, c, res); s != nil {
		closeSession(tx, s, c.GetKey(), res)
	}
}

// applyCloseUnowned closes a session that has no valid owner, because it sleeps or its owner's incarnation has ended.
// No worker can still answer queries for such a session, so no owner has to propose the close. In a recovered cluster,
// the command is refused with RETRY until the leases of the former cluster have expired.
func applyCloseUnowned(tx *state.Tx, c *wire.CloseUnowned, res *wire.Result) {
	switch s := findSession(tx, c.GetSession(), res); {
	case s == nil:
	case s.Epoch != c.GetEpoch():
		res.Code = wire.Code_STALE_EPOCH
	case tx.IsValid(s.Owner):
		res.Code = wire.Code_OWNER_VALID
	case tx.AwaitsFormerClusterLeases():
		res.Code = wire.Code_RETRY
	default:
		closeSession(tx, s, c.GetKey(), res)
	}
}

// closeSession closes a session, unless the request's idempotency key has an outcome already (R5). key may be nil. No limit
// refuses the record, which is smaller than the session that it replaces (S9).
func closeSession(tx *state.Tx, s *state.Session, key *wire.KeyedCall, res *wire.Result) {
	if tx.HasOutcome(s.ID, key) {
		res.Code = wire.Code_IDEMPOTENCY_KEY_REUSED
		return
	}
	if key != nil {
		tx.RecordReply(s.ID, 0, key, nil, false)
	}
	if s.IsLogin() {
		noteServed(tx, s.ID)
	}
	endSession(tx, s, wire.Code_SESSION_CLOSED, "session closed")
	res.After = tx.Position()
}

// applyExpire ends a session whose TTL has passed, or first lets the application's expiry hook run. It checks the TTL
// again, because the session may have changed since the leader proposed the command. Nothing delays a deadline (S16).
func applyExpire(tx *state.Tx, c *wire.Expire, res *wire.Result) {
	switch s := findStoredSession(tx, c.GetSession(), res); {
	case s == nil:
	case s.Epoch != c.GetEpoch():
		res.Code = wire.Code_STALE_EPOCH
	case tx.IsPastDeadline(s):
		expireSession(tx, s, res)
	case s.TTLUS == wire.TTLNeverUS:
		res.Code = wire.Code_RETRY
	case s.IsInUse() || s.ExpiresUS > tx.TimeUS():
		res.Code = wire.Code_RETRY
	case tx.ExpiryOf(s) > tx.TimeUS():
		tx.CorrectExpiry(s)
		res.TimeUs = s.ExpiresUS
	case tx.AwaitsRecoveredClients() && !tx.ExpiredInOutage(s):
		res.Code = wire.Code_RETRY
	case !c.GetAnnounce(), s.IsLogin():
		expireSession(tx, s, res)
	case len(tx.Inbox(s.ID, 0, 1)) > 0: // the hook must see the effects of earlier messages, and each of those is a use
		s.ResetTTL(tx.TimeUS())
		res.TimeUs = s.ExpiresUS
	default:
		announceExpiry(tx, s)
	}
}

// headerOfLive returns the header of a session, or nil if there is none. It first ends a session whose deadline has passed, so
// that the id is free at once, however far the command Expire lags (S16). A recovering cell may not end sessions yet.
func headerOfLive(tx *state.Tx, id string) *state.Session {
	s := tx.Header(id)
	if s == nil || !tx.CountsAsExpired(s) || tx.Cells().Recovering() {
		return s
	}
	endSession(tx, tx.Edit(id), wire.Code_SESSION_EXPIRED, "session expired")
	return nil
}

func expireSession(tx *state.Tx, s *state.Session, res *wire.Result) {
	endSession(tx, s, wire.Code_SESSION_EXPIRED, "session expired")
	res.After = tx.Position()
}

// announceExpiry stops the TTL of an expired session, and sends the session a message that makes its owner run the
// application's expiry hook. It leaves s.Change, the version of the owner's copy of the session, as it is, because that copy
// does not include the end of the TTL.
func announceExpiry(tx *state.Tx, s *state.Session) {
	enqueueMessage(tx, &wire.Message{To: s.ID, ExpiresUs: s.ExpiresUS})
	s.IsExpiring = true
	s.ResetTTL(tx.TimeUS())
}

// finishExpiry ends a session after its expiry hook, unless the hook has given the session further work.
func finishExpiry(tx *state.Tx, s *state.Session) {
	s.IsExpiring = false
	if !s.IsInUse() {
		endSession(tx, s, wire.Code_SESSION_EXPIRED, "session expired")
	}
}

// endSession removes a session that was closed or has expired. It aborts the session's migration with the given note as
// the reason (H5), lifts the revocation of all its clients, lists its begun tasks, and returns the messages in its inbox. It
// keeps the given code on record for a while, so that later requests learn how the session ended, and a delayed Open
// cannot create it again (S10).
func endSession(tx *state.Tx, s *state.Session, why wire.Code, note string) {
	if s.IsLogin() { // it has none of these parts, and no Open creates it
		endLogin(tx, s)
		return
	}
	abortMigrationOf(tx, s, note)
	if s.HasTimers() {
		listBegunTasks(tx, s, cmp.Or(s.Owner.Worker, firstValidWorker(tx)), why)
	}
	tx.RemoveSession(s, true)
	tx.LiftRevocation(s.ID, "")
	for _, m := range tx.Inbox(s.ID, 0, -1) {
		state.Messages.Delete(tx, m)
		returnMessage(tx, cmp.Or(s.Owner.Worker, firstValidWorker(tx)), m, why, "the receiver ended before the delivery")
	}
	state.Closed.Put(tx, &wire.Closed{Session: s.ID, Nonce: s.Nonce, UntilUs: closedUntilUS(tx, s.OpenDeadlineUS), Why: why})
	tx.Emit(state.Event{Kind: state.EventSession, Session: s.ID, Worker: s.Owner.Worker})
}

// closedUntilUS returns until when the store must remember that a session was closed, or that its Open was refused.
// That is at least state.ClosedMemoryUS from now, and at least until openDeadlineUS, after which no delayed copy of the
// Open is accepted. The result is in log time without the jumps that make up for outages, so that a jump does not
// expire the record.
func closedUntilUS(tx *state.Tx, openDeadlineUS uint64) uint64 {
	openUntilUS := state.TimeLeft(openDeadlineUS, tx.Cells().OpenClockOffsetUS()) // the offset only rises
	return max(openUntilUS, state.SaturatingAdd(tx.TimeUS(), state.ClosedMemoryUS)) - tx.JumpedUS()
}
