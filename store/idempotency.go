package store

import (
	"cmp"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetRecordRefusal, applyRecordRefusal,
		properties{level: 5, init: afterInit, firstCell: anyCell, waits: waitsForRecovery, followers: followersLag})
}

// The first record under an idempotency key is the outcome of all copies of its request (R5). A Write, an Open and a close
// each store that record with their effect, and have no effect if it exists. RecordRefusal stores it for a request that
// was refused without such a command.

func applyRecordRefusal(tx *state.Tx, c *wire.RecordRefusal, res *wire.Result) {
	id, key, firstEpoch := c.GetSession(), c.GetKey(), c.GetFirstEpoch()
	switch {
	case tx.CheckSessionID(id) != wire.Code_OK, key == nil, firstEpoch > state.EpochMax, c.GetCode() <= wire.Code_OK:
		res.Code = wire.Code_BAD_REQUEST
		return
	case !tx.HasSession(id) && tx.MissingSessionCode(id) == wire.Code_OTHER_CELL:
		res.Code = wire.Code_OTHER_CELL
		return
	}
	refusal := &wire.Reply{Code: c.GetCode(), Message: c.GetMessage()}
	first, code := lookUpOutcome(tx, id, firstEpoch, key, refusal)
	lacksRoom := code == wire.Code_TOO_MANY_KEYS || code == wire.Code_BUDGET_EXCEEDED
	isOverdraft := lacksRoom && c.GetIsClose() && tx.AllowsOverdraft(key, refusal)
	switch {
	case first != nil:
		res.Duplicate, res.Reply = true, first
	case code == wire.Code_OK || isOverdraft:
		tx.RecordReply(id, firstEpoch, key, refusal, isOverdraft)
	default:
		res.Code = code
	}
}

// lookUpOutcome is state.Reader.LookUpKey, but also fails with BUDGET_EXCEEDED if the key is new, and a record with the
// given reply would not fit.
func lookUpOutcome(tx *state.Tx, id string, firstEpoch uint64, key *wire.KeyedCall, reply *wire.Reply) (*wire.Reply, wire.Code) {
	first, code := tx.LookUpKey(id, firstEpoch, key)
	if first == nil && code == wire.Code_OK && tx.WouldExceedBudget(state.RecordCharge(reply)) {
		return nil, wire.Code_BUDGET_EXCEEDED
	}
	return first, code
}

// openOnce is openSession for an Open with an idempotency key of its own. The record has the first epoch 0, so it applies to
// all sessions with the id. The caller has found no session that this Open has opened.
func openOnce(tx *state.Tx, c *wire.OpenSession, res *wire.Result) wire.Code {
	id, key := c.GetSession(), c.GetKeys().GetOwn()
	if code := tx.CheckSessionID(id); code != wire.Code_OK {
		return code
	}
	if code := tx.Cells().CheckHome(id); code != wire.Code_OK {
		return code
	}
	switch first, code := lookUpOutcome(tx, id, 0, key, nil); {
	case code != wire.Code_OK:
		return code
	case first != nil: // if the first copy has opened a session, that has ended
		return cmp.Or(first.GetCode(), tx.ClosedRecord(id, c.GetNonce()).GetWhy(), wire.Code_SESSION_CLOSED)
	}
	code := openSession(tx, c, res)
	if code == wire.Code_OK || code == wire.Code_SESSION_EXISTS || code == wire.Code_QUOTA_EXCEEDED {
		tx.RecordReply(id, 0, key, &wire.Reply{Code: code}, false)
	}
	if call := c.GetKeys().GetCall(); call != nil && code == wire.Code_QUOTA_EXCEEDED { // that is the call's answer too
		tx.RecordReply(id, 0, call, &wire.Reply{Code: code}, false)
	}
	return code
}
