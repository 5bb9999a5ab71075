package store

import (
	"cmp"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetClose, applyClose, properties{1, afterInit, anyCell, runsInRecovery, followersLag})
	declare((*wire.Command).GetCloseUnowned, applyCloseUnowned, properties{1, afterInit, anyCell, waitsForRecovery, followersLag})
	declare((*wire.Command).GetBindClose, applyBindClose, properties{1, afterInit, anyCell, waitsForRecovery, followersLag})
	declare((*wire.Command).GetExpire, applyExpire, properties{1, afterInit, anyCell, waitsForRecovery, followersLag})
}

func applyClose(tx *state.Tx, c *wire.CloseSession, res *wire.Result) {
	if s := findOwnedSession(tx, c, res); s != nil {
		endSession(tx, s, wire.Code_SESSION_CLOSED, "session closed")
		res.After = tx.Position()
	}
}

// applyCloseUnowned needs no owner's consent, because no lease covers the session. Like an Assign, it waits for the leases
// of a former cluster.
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
		endSession(tx, s, wire.Code_SESSION_CLOSED, "session closed")
		res.After = tx.Position()
	}
}

// applyExpire checks the TTL again, because the session may have changed since the leader proposed the command.
func applyExpire(tx *state.Tx, c *wire.Expire, res *wire.Result) {
	switch s := findSession(tx, c.GetSession(), res); {
	case s == nil:
	case s.Epoch != c.GetEpoch():
		res.Code = wire.Code_STALE_EPOCH
	case s.TTLUS == wire.TTLNeverUS:
		res.Code = wire.Code_RETRY
	case s.IsInUse() || s.ExpiresUS > tx.TimeUS():
		res.Code = wire.Code_RETRY
	case tx.ExpiryOf(s) > tx.TimeUS():
		s.ExpiresUS = tx.ExpiryOf(s)
		res.TimeUs = s.ExpiresUS
	case tx.AwaitsRecoveredClients() && !tx.ExpiredInOutage(s):
		res.Code = wire.Code_RETRY
	case c.GetAnnounce() && !tx.IsExpiryAnnounced(s):
		announceExpiry(tx, s)
	default:
		endSession(tx, s, wire.Code_SESSION_EXPIRED, "session expired")
		res.After = tx.Position()
	}
}

// expiryHookUS is how long an expired session waits for its owner to run the expiry hook.
const expiryHookUS = 60_000_000

// announceExpiry sends an expired session a message for its expiry hook, and postpones its end. The change position
// stays, because the owner's copy of the session does not include the end of the TTL.
func announceExpiry(tx *state.Tx, s *state.Session) {
	s.ExpiresUS = state.SaturatingAdd(tx.TimeUS(), expiryHookUS)
	enqueueMessage(tx, &wire.Message{To: s.ID, ExpiresUs: s.ExpiresUS})
}

// endSession removes a session, aborts its migration, lifts its session-wide revocation, returns its messages, and
// records why it ended (H5, S10).
func endSession(tx *state.Tx, s *state.Session, why wire.Code, note string) {
	abortMigrationOf(tx, s, note)
	tx.RemoveSession(s, true)
	tx.LiftRevocation(s.ID, "")
	for _, m := range tx.Inbox(s.ID, 0, -1) {
		state.Messages.Delete(tx, m)
		returnMessage(tx, cmp.Or(s.Owner.Worker, firstValidWorker(tx)), m, why, "the receiver ended before the delivery")
	}
	state.Closed.Put(tx, &wire.Closed{Session: s.ID, Nonce: s.Nonce, UntilUs: closedUntilUS(tx, s.OpenDeadlineUS), Why: why})
	tx.Emit(Event{Kind: EventSession, Session: s.ID, Worker: s.Owner.Worker})
}

// closedUntilUS returns the end of a record that must outlast an Open with the given deadline. It is a time of entries,
// so that a jump of log time forgets no record.
func closedUntilUS(tx *state.Tx, openDeadlineUS uint64) uint64 {
	openUntilUS := state.TimeLeft(openDeadlineUS, tx.Cells().OpenClockOffsetUS()) // the offset only rises
	return max(openUntilUS, state.SaturatingAdd(tx.TimeUS(), state.ClosedMemoryUS)) - tx.JumpedUS()
}

// closeKeyBytesMax bounds the records of one credential's closes of one session.
const closeKeyBytesMax = 64 * wire.RecordOverheadBytes

// applyBindClose records which session an idempotency key closes. The record is that of a back end, so it holds in all
// later sessions of the id.
func applyBindClose(tx *state.Tx, c *wire.BindClose, res *wire.Result) {
	id, k, firstEpoch := c.GetSession(), c.GetKey(), c.GetFirstEpoch()
	switch bound, used := tx.Record(id, firstEpoch, k), tx.ShareBytes(firstEpoch, k.GetShare()); {
	case state.CheckSessionID(id) != wire.Code_OK || !wire.IsShareOfBackend(k.GetShare()) || firstEpoch > state.EpochMax:
		res.Code = wire.Code_BAD_REQUEST
	case !tx.HasSession(id) && tx.MissingSessionCode(id) == wire.Code_OTHER_CELL:
		res.Code = wire.Code_OTHER_CELL
	case bound != nil:
		res.Duplicate, res.Epoch = true, bound.FirstEpoch
	case firstEpoch == 0 && (used >= wire.BackendShareBytes || tx.WouldExceedBudget(wire.RecordOverheadBytes)):
		// There is nothing to close, so the lack of a record is no reason to refuse.
	case firstEpoch != 0 && used >= closeKeyBytesMax:
		res.Code = wire.Code_TOO_MANY_KEYS
	default: // whatever the byte budget, so that a full cluster can be emptied (S9)
		tx.RecordReply(id, firstEpoch, k, nil, false)
		res.Epoch = firstEpoch
	}
}
