package store

import (
	"cmp"
	"encoding/binary"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// The files login*.go have the rules of web servers' logins, for all stores and languages. "Logins" in DESIGN.md has
// the reasons. A login has no owner, so each command decides by itself, on the state in which it is applied.

func init() {
	ofLogins := properties{level: 6, init: afterInit, firstCell: anyCell, waits: waitsForRecovery, followers: followersLag}
	declare((*wire.Command).GetSaveLogin, applySaveLogin, ofLogins)
	declare((*wire.Command).GetProlongLogin, applyProlongLogin, ofLogins)
	declare((*wire.Command).GetEndLogin, applyEndLogin, ofLogins)
	declare((*wire.Command).GetEndUserLogins, applyEndUserLogins, ofLogins)
	declare((*wire.Command).GetRecordEndedLogins, applyRecordEndedLogins, ofLogins)
	declare((*wire.Command).GetEndSiteLogins, applyEndSiteLogins, ofLogins)
	declare((*wire.Command).GetResetSite, applyResetSite, ofLogins)
	declare((*wire.Command).GetCheckImport, applyCheckImport, ofLogins)
	ofLogins.level = 7
	declare((*wire.Command).GetMarkSite, applyMarkSite, ofLogins)
	declare((*wire.Command).GetConfirmLogins, applyConfirmLogins, ofLogins)
}

// checkLoginID returns OK if id is that of a login for which this cell answers.
func checkLoginID(tx *state.Tx, id string) wire.Code {
	if !api.IsLoginID(id) {
		return wire.Code_BAD_REQUEST
	}
	if _, here := tx.Cells().CellOf(id); !here {
		return wire.Code_OTHER_CELL
	}
	return wire.Code_OK
}

// checkSiteIsOpen returns OK unless the site of a login refuses its web servers' requests (G8).
func checkSiteIsOpen(tx *state.Tx, id string) wire.Code {
	if tx.IsSiteClosed(id) {
		return wire.SiteClosed
	}
	return wire.Code_OK
}

// findLogin returns a login for editing, or nil if there is none. It ends a login that has timed out, so that no later
// correction of the clocks revives a login that was reported as ended.
func findLogin(tx *state.Tx, id string) *state.Session {
	s := tx.Edit(id)
	switch {
	case s == nil || !s.IsLogin():
		return nil
	case tx.HasTimedOut(s, tx.TimeUS()):
		endLogin(tx, s)
		return nil
	}
	return s
}

// endLogin removes a login. It needs no record as a closed session does, because only a request with an idempotency key
// creates a login.
func endLogin(tx *state.Tx, s *state.Session) { tx.RemoveSession(s, false) }

// loginRequest is a request with an idempotency key, whose first outcome is that of all its copies (G3).
type loginRequest struct {
	id     string
	record *wire.KeyedCall
	// room is OK if the request's record fits its token's share and the disk budget, and otherwise the code of that limit.
	room wire.Code
	// leavesNoRecord is set if the request has ended a login whose records yield to those of users (G7).
	leavesNoRecord bool
}

// beginLoginRequest reports whether a request is to run. Otherwise res has its first outcome, or a refusal.
func beginLoginRequest(tx *state.Tx, id string, record *wire.KeyedCall, res *wire.Result) (r loginRequest, runs bool) {
	if !wire.IsShareOfBackend(record.GetShare()) {
		res.Code = wire.Code_BAD_REQUEST
		return r, false
	}
	if res.Code = checkLoginID(tx, id); res.Code != wire.Code_OK {
		return r, false
	}
	first, code := lookUpOutcome(tx, id, 0, record, nil)
	switch {
	case first != nil:
		res.Duplicate = true
		res.Reply = first
	case code == wire.Code_IDEMPOTENCY_KEY_REUSED:
		res.Code = code
	default:
		return loginRequest{id: id, record: record, room: code}, true
	}
	return r, false
}

// conclude reports and records the outcome of a request. Only a request that ends logins may lack room for its record.
// It overdraws the limits then, and beyond that bound it has no record: a full cluster must still log users out.
func (r loginRequest) conclude(tx *state.Tx, outcome *wire.Reply, res *wire.Result) {
	res.Reply = outcome
	noteServed(tx, r.id)
	isGone := outcome.GetCode() == wire.LoginEnded && !tx.HasSession(r.id) // each copy finds that, so invented cookies cost no space
	if isGone || r.leavesNoRecord {
		return
	}
	isOverdraft := r.room != wire.Code_OK
	if !isOverdraft || tx.AllowsOverdraft(r.record, outcome) {
		tx.RecordReply(r.id, 0, r.record, outcome, isOverdraft)
	}
}

func applyProlongLogin(tx *state.Tx, c *wire.ProlongLogin, res *wire.Result) {
	if c.Check() != nil {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	if res.Code = cmp.Or(checkLoginID(tx, c.GetSession()), checkSiteIsOpen(tx, c.GetSession())); res.Code != wire.Code_OK {
		return
	}
	res.Reply = &wire.Reply{}
	s := findLogin(tx, c.GetSession())
	if s == nil || !state.MatchesVerifier(s.Verifier, c.GetVerifier()) {
		res.Reply.Code = wire.LoginEnded
		return
	}
	if c.GetOnlyNotesUse() {
		tx.NoteLoginUse(s)
		return
	}
	// A deploy has changed the site's timeouts. Those that another request has saved meanwhile stay.
	if c.GetTtlUs() != 0 && s.TTLUS == c.GetLoadedTtlUs() {
		s.TTLUS = c.GetTtlUs()
		s.ResetTTL(tx.TimeUS())
	}
	s.DeadlineUS = cmp.Or(s.DeadlineUS, c.GetDeadlineUs())
	if s.RenewalDueUS() <= tx.TimeUS() {
		s.RenewTTL(tx.TimeUS())
		tx.NoteLoginUse(s)
	}
}

func applyEndLogin(tx *state.Tx, c *wire.EndLogin, res *wire.Result) {
	if res.Code = checkSiteIsOpen(tx, c.GetSession()); res.Code != wire.Code_OK {
		return
	}
	r, runs := beginLoginRequest(tx, c.GetSession(), c.GetRecord(), res)
	if !runs {
		return
	}
	s := findLogin(tx, r.id)
	outcome := logoutOutcome(s, c.GetVerifier(), c.GetLoadedUser())
	if s != nil && state.MatchesVerifier(s.Verifier, c.GetVerifier()) {
		r.leavesNoRecord = tx.YieldsRecords(s, r.record.GetShare())
		endLogin(tx, s)
	}
	r.conclude(tx, &wire.Reply{Code: outcome}, res)
}

// logoutOutcome returns the outcome of a logout from the login s, which may be nil (G2). A logout that has loaded a user must
// not succeed while a user is logged in under a cookie that it lacks. It has to learn that another logout was first, because
// its request may store no user afterwards.
func logoutOutcome(s *state.Session, verifier []byte, loadedUser string) wire.Code {
	switch {
	case s == nil, loadedUser != "" && s.User == "":
		return wire.LoginEnded
	case state.MatchesVerifier(s.Verifier, verifier):
		return wire.Code_OK
	case loadedUser != "":
		return wire.LoginRefused
	}
	return wire.LoginEnded
}

func applyEndUserLogins(tx *state.Tx, c *wire.EndUserLogins, res *wire.Result) {
	if c.GetUser() == "" || len(c.GetSessions()) > wire.EndedLoginsMax {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	endListedLogins(tx, c.GetSessions(), res, func(s *state.Session) bool { return s.User == c.GetUser() })
	if res.EndedLogins > 0 {
		noteServed(tx, c.GetSessions()[0])
	}
}

// endListedLogins ends those of the listed logins that match. It reports the logins of other cells as skipped.
func endListedLogins(tx *state.Tx, ids []string, res *wire.Result, matches func(*state.Session) bool) {
	for i, id := range ids {
		if cell, here := tx.Cells().CellOf(id); !here {
			if len(res.Skipped) == 0 {
				res.Cell = cell
			}
			res.Skipped = append(res.Skipped, uint32(i))
			continue
		}
		if s := tx.Header(id); s == nil || !matches(s) && !tx.HasTimedOut(s, tx.TimeUS()) {
			continue // findLogin would store the login again
		}
		if s := findLogin(tx, id); s != nil {
			endLogin(tx, s)
			res.EndedLogins++
		}
	}
}

func applyRecordEndedLogins(tx *state.Tx, c *wire.RecordEndedLogins, res *wire.Result) {
	if r, runs := beginLoginRequest(tx, c.GetSession(), c.GetRecord(), res); runs && !c.GetDryRun() {
		r.conclude(tx, &wire.Reply{Payload: binary.AppendUvarint(nil, c.GetCount())}, res)
	}
	res.EndedLogins, _ = binary.Uvarint(res.GetReply().GetPayload())
}
