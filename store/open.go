package store

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"iter"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetOpen, applyOpen, properties{1, afterInit, anyCell, waitsForRecovery, followersLag})
}

func applyOpen(tx *state.Tx, c *wire.OpenSession, res *wire.Result) {
	if s := tx.Header(c.GetSession()); s != nil && bytes.Equal(s.Nonce, c.GetNonce()) {
		res.Duplicate, res.Before, res.After = true, s.Change, s.Change
		reportSession(tx, s, res)
	} else if res.Code = openSession(tx, c, res); res.Code != wire.Code_OK {
		res.Code = rememberRefusedOpen(tx, c, res.Code)
	}
	switch res.Code {
	case wire.Code_OK, wire.Code_SESSION_EXISTS:
		res.RecordVersion = tx.Cells().Own().GetVersion()
	case wire.Code_OPEN_TOO_LATE:
		res.TimeUs = tx.Cells().OpenClockUS()
	}
}

// openSession adds a session, or returns the code that refuses it.
func openSession(tx *state.Tx, c *wire.OpenSession, res *wire.Result) wire.Code {
	s := &state.Session{
		ID:             c.GetSession(),
		SecretHash:     c.GetSecretHash(),
		Nonce:          c.GetNonce(),
		OpenDeadlineUS: c.GetDeadlineUs(),
		Identity:       c.GetIdentity(),
		Address:        c.GetAddress(),
		Token:          c.GetToken(),
		TTLUS:          c.GetTtlUs(),
		Shared:         c.GetShared(),
		Disposable:     c.GetDisposable(),
	}
	if code := checkOpen(tx, c, s.Bytes()); code != wire.Code_OK {
		return code
	}
	idle := replaceableSessions(tx, c)
	replaced, ok := sessionsToReplace(tx, s, idle)
	switch {
	case ok && len(replaced) > 0 && !c.GetChecked():
		for other := range idle {
			res.Idle = append(res.Idle, other.ID)
		}
		return wire.Code_RETRY
	case !ok:
		return wire.Code_QUOTA_EXCEEDED
	}
	for _, id := range replaced {
		endSession(tx, tx.Edit(id), wire.Code_SESSION_EXPIRED, "session expired")
	}
	s.ResetTTL(tx.TimeUS()) // a new session counts as detached (S8)
	s.Opened = tx.SlotVersionForOpen(s.ID)
	tx.SkipToOwnFirstEpoch()
	tx.AssignOwner(s, state.OwnerOf(c.GetOwner()), &wire.OwnerChange{Reason: state.ReasonOpened, By: truncateNote(c.GetBy())})
	s.FirstEpoch, s.Recovery, s.StateVersion = s.Epoch, currentRecovery(tx), tx.Worker(s.Owner.Worker).GetStateVersion()
	markChanged(tx, s, res)
	tx.AddSession(s)
	reportSession(tx, s, res)
	return wire.Code_OK
}

// checkOpen returns OK, or the code that refuses a new session of size bytes. The order matters: a repeated Open of a
// closed session reports how it ended, even past the deadline.
func checkOpen(tx *state.Tx, c *wire.OpenSession, size int) wire.Code {
	id, cells := c.GetSession(), tx.Cells()
	if code := state.CheckSessionID(id); code != wire.Code_OK {
		return code
	}
	if old := cmp.Or(tx.ClosedRecord(id, c.GetNonce()), tx.ClosedRecord(id, refusalNonce(c))); old != nil {
		return old.Why
	}
	switch {
	case !validLabel(c.GetNonce()),
		!validLabel(c.GetSecretHash()),
		len(c.GetIdentity()) > wire.IdentityBytesMax,
		len(c.GetAddress()) > wire.AddressBytesMax:
		return wire.Code_BAD_REQUEST
	case !wire.IsValidTTL(c.GetTtlUs()), len(c.GetToken()) > wire.AppCodeBytesMax, len(c.GetUnused()) > idleMax:
		return wire.Code_BAD_REQUEST
	case cells.CheckHome(id) != wire.Code_OK:
		return wire.Code_OTHER_CELL
	case cells.OpenClockUS() > c.GetDeadlineUs():
		return wire.Code_OPEN_TOO_LATE
	case tx.HasSession(id):
		return wire.Code_SESSION_EXISTS
	case tx.AwaitsFormerClusterLeases(), holdsOpen(tx, id):
		return wire.Code_RETRY
	case !tx.IsValidOwner(c.GetOwner()):
		return wire.Code_STALE_INCARNATION
	}
	code := state.CheckAccess(tx, id, state.Access{Identity: c.GetIdentity(), IssuedUS: c.GetIssuedUs()})
	if code == wire.Code_OK && tx.WouldExceedBudget(size) {
		return wire.Code_BUDGET_EXCEEDED
	}
	return code
}

// replacedMax bounds the idle sessions that expire early to make room for one new session, and idleMax those that an
// Open looks at (S6).
const (
	replacedMax = 16
	idleMax     = 64
)

// replaceableSessions returns the sessions that an Open may end, the longest idle first: the idle, disposable sessions of
// its identity that its token covers and, once that has been checked, that no caller uses.
func replaceableSessions(tx *state.Tx, c *wire.OpenSession) iter.Seq[*state.Session] {
	return func(yield func(*state.Session) bool) {
		token, seen := tx.APITokenByName(c.GetToken()), 0
		for s := range tx.IdleSessionsOf(c.GetIdentity()) {
			covered := c.GetToken() == "" || token != nil && token.Covers(s.ID)
			unused := !c.GetChecked() || slices.Contains(c.GetUnused(), s.ID)
			if seen++; seen > idleMax || covered && unused && !yield(s) {
				return
			}
		}
	}
}

// sessionsToReplace checks the quotas of a new session, and returns the sessions of replaceable that must expire to make
// room for it.
//
// A user who closes a browser tab leaves a session behind and loses its secret. When an identity reaches its quota, its
// longest idle session therefore expires early.
func sessionsToReplace(tx *state.Tx, s *state.Session, replaceable iter.Seq[*state.Session]) (replaced []string, ok bool) {
	ofToken := tx.TokenAllowance(s.Token)
	ofIdentity, ofAddress := tx.Allowances(s.Identity, s.Address)
	exceeded := func(a state.Allowance) bool { return a.WouldBeExceeded(1, s.Bytes(), s.Shared) }
	release := func(a *state.Allowance, idle *state.Session) {
		a.Sessions, a.PrivateBytes = a.Sessions-1, a.PrivateBytes-int64(idle.Bytes())
	}
	if exceeded(ofIdentity) {
		for idle := range replaceable {
			replaced = append(replaced, idle.ID)
			release(&ofIdentity, idle)
			if bytes.Equal(idle.Address, s.Address) {
				release(&ofAddress, idle)
			}
			if idle.Token == s.Token {
				release(&ofToken, idle)
			}
			if !exceeded(ofIdentity) || len(replaced) == replacedMax {
				break
			}
		}
	}
	return replaced, !exceeded(ofIdentity) && !exceeded(ofAddress) && !exceeded(ofToken)
}

// A client that gets no response to an Open sends it to another node. If that copy is refused, the first must not open
// the session later (P8). So the refusal is kept among the records of closed sessions.

// refusedOpensMax bounds the refusals on record. They count against the byte budget, but may exceed it.
const refusedOpensMax = 4096

// refusalNonce returns the nonce under which the refusal of an Open is recorded. It depends on the secret, because all
// Opens with one open token have the same nonce, and a refusal does not use up the token.
func refusalNonce(c *wire.OpenSession) []byte {
	sum := sha256.Sum256(slices.Concat(c.GetNonce(), c.GetSecretHash()))
	return sum[:wire.IDBytes]
}

// rememberRefusedOpen records the refusal of an Open that may have other copies, and returns the code for its result.
// That is RETRY if there is no room for the record.
func rememberRefusedOpen(tx *state.Tx, c *wire.OpenSession, code wire.Code) wire.Code {
	switch {
	case !c.GetAgain() || !state.IsPassingRefusal(code) || tx.ClosedRecord(c.GetSession(), refusalNonce(c)) != nil:
	case tx.RefusedOpens() >= refusedOpensMax:
		return wire.Code_RETRY
	default:
		state.Closed.Put(
			tx,
			&wire.Closed{Session: c.GetSession(), Nonce: refusalNonce(c), UntilUs: closedUntilUS(tx, c.GetDeadlineUs()), Why: code},
		)
	}
	return code
}
