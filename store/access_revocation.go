package store

import (
	"bytes"
	"math"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetRevoke, applyRevoke,
		properties{level: 4, init: afterInit, firstCell: namesNoSession, waits: waitsIfOfSession, followers: followersLag})
	declare(
		(*wire.Command).GetLiftRevocation,
		applyLiftRevocation,
		properties{level: 4, init: afterInit, firstCell: namesNoSession, waits: waitsForRecovery, followers: followersLag},
	)
	declare((*wire.Command).GetReplaceSecret, applyReplaceSecret,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: waitsForRecovery, followers: followersLag})
}

// namesNoSession reports whether a Revoke or a LiftRevocation has no session id, and so applies to an identity in all
// sessions. Such a revocation is a setting of the cluster, which only the first cell may change.
func namesNoSession(c *wire.Command) bool { return c.Session() == "" }

// waitsIfOfSession reports whether a Revoke must be refused for now, because it names a session and this cell is
// recovering. A Revoke of an identity in all sessions is accepted, because the first cell uses that command during its
// recovery to get back the revocations that it has lost.
func waitsIfOfSession(cells state.Cells, c *wire.Command) bool {
	return cells.Recovering() && !namesNoSession(c)
}

func applyRevoke(tx *state.Tx, c *wire.Revoke, res *wire.Result) {
	id, identity := c.GetSession(), c.GetIdentity()
	switch s := headerOfLive(tx, id); {
	case id == "" && identity == "",
		id != "" && tx.CheckSessionID(id) != wire.Code_OK,
		len(identity) > wire.IdentityBytesMax,
		c.GetIssuedUs() <= 0:
		res.Code = wire.Code_BAD_REQUEST
	case identity == "" && s == nil:
		res.Code = tx.MissingSessionCode(id)
	case identity == "" && c.GetFirstEpoch() != 0 && c.GetFirstEpoch() != s.FirstEpoch:
		res.Code = wire.Code_SESSION_CLOSED
	case id != "" && tx.Cells().CheckHome(id) != wire.Code_OK:
		res.Code = wire.Code_OTHER_CELL
	case tx.Revocation(id, identity) == nil && tx.RevocationCount() >= wire.RevocationsMax:
		res.Code = wire.Code_TOO_MANY
	default:
		var untilUS uint64
		if c.GetLifeUs() != 0 {
			untilUS = state.SaturatingAdd(tx.TimeUS(), c.GetLifeUs())
		}
		tx.MergeRevocation(
			&wire.Revocation{Session: id, Identity: identity, IssuedUs: c.GetIssuedUs(), By: truncateNote(c.GetBy())},
			untilUS,
		)
	}
}

func applyLiftRevocation(tx *state.Tx, c *wire.LiftRevocation, res *wire.Result) {
	switch v := tx.Revocation(c.GetSession(), c.GetIdentity()); {
	case c.GetSession() == "" && c.GetIdentity() == "":
		res.Code = wire.Code_BAD_REQUEST
	case c.GetSession() != "" && tx.Cells().CheckHome(c.GetSession()) != wire.Code_OK:
		res.Code = wire.Code_OTHER_CELL
	case v != nil && v.IssuedUs != c.GetIssuedUs():
		res.Code, res.Current = wire.Code_CHANGE_MISMATCH, uint64(v.IssuedUs)
	default:
		res.Duplicate = !tx.LiftRevocation(c.GetSession(), c.GetIdentity())
	}
}

// applyReplaceSecret replaces a session's secret, and lifts the revocation of all its clients. It leaves s.Change, the
// version of the owner's copy of the session, as it is, because that copy does not depend on the secret.
func applyReplaceSecret(tx *state.Tx, c *wire.ReplaceSecret, res *wire.Result) {
	switch s := tx.Edit(c.GetSession()); {
	case s == nil:
		res.Code = tx.MissingSessionCode(c.GetSession())
	case !validLabel(c.GetSecretHash()):
		res.Code = wire.Code_BAD_REQUEST
	case s.FirstEpoch != c.GetFirstEpoch():
		res.Code = wire.Code_CHANGE_MISMATCH
	case bytes.Equal(s.SecretHash, c.GetSecretHash()):
		res.Duplicate = true
	case s.SecretVersion != c.GetVersion():
		res.Code = wire.Code_CHANGE_MISMATCH
	default:
		s.SecretHash, s.SecretVersion = c.GetSecretHash(), s.SecretVersion+1
		tx.LiftRevocation(s.ID, "")
		tx.Emit(state.Event{Kind: state.EventAccess, Session: s.ID})
	}
}

func isValidRevocationRange(r *wire.RevocationRange) bool {
	return !slices.ContainsFunc(r.GetRevocations(), func(v *wire.Revocation) bool {
		place := state.PlaceOf(v.GetIdentity())
		return v.GetIdentity() == "" || len(v.GetIdentity()) > wire.IdentityBytesMax || v.GetIssuedUs() <= 0 || place < r.GetFirst() ||
			place > r.GetLast()
	})
}

// copyRevocations applies a CopyRoster that carries the first cell's revocations of identities. In each range of
// identity hashes that the command has, it replaces this cell's revocations by those of the command.
//
// A command with an older version than an earlier command is refused, so that a delayed copy cannot lift a later
// revocation (P7).
func copyRevocations(tx *state.Tx, c *wire.CopyRoster, res *wire.Result) {
	switch {
	case tx.Cells().ID() == wire.FirstCell || len(c.GetRecords()) > 0 ||
		slices.ContainsFunc(c.GetRevocations(), func(r *wire.RevocationRange) bool { return !isValidRevocationRange(r) }):
		res.Code = wire.Code_BAD_REQUEST
	case c.GetRevocationsVersion() < tx.Cells().Row().GetRevocationsVersion():
		res.Code = wire.Code_RETRY
	default:
		tx.UpdateCellRow(func(row *wire.CellRow) { row.RevocationsVersion = c.GetRevocationsVersion() })
		for _, r := range c.GetRevocations() {
			replaceRevocations(tx, r)
		}
	}
}

func replaceRevocations(tx *state.Tx, r *wire.RevocationRange) {
	wanted := map[string]int64{}
	for _, v := range r.GetRevocations() {
		wanted[v.GetIdentity()] = v.GetIssuedUs()
	}
	for _, old := range tx.RevocationRange(r.GetFirst(), r.GetLast(), math.MaxInt).GetRevocations() {
		if wanted[old.GetIdentity()] == old.GetIssuedUs() {
			delete(wanted, old.GetIdentity())
		} else {
			tx.LiftRevocation("", old.GetIdentity())
		}
	}
	for _, v := range r.GetRevocations() {
		if issuedUS, missing := wanted[v.GetIdentity()]; missing {
			tx.MergeRevocation(&wire.Revocation{Identity: v.GetIdentity(), IssuedUs: issuedUS}, 0)
		}
	}
}
