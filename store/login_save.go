package store

import (
	"cmp"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func applySaveLogin(tx *state.Tx, c *wire.SaveLogin, res *wire.Result) {
	if c.Check() != nil {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	tx.NoteWriter(state.Writer{Sessions: true})
	if c.GetImported() != nil {
		res.Code = importLogin(tx, c, res)
		return
	}
	if res.Code = checkSiteIsOpen(tx, c.GetSession()); res.Code != wire.Code_OK {
		return
	}
	if c.GetValue() != nil && !c.Creates() {
		tx.RecallLogin(c.GetSession())
	}
	r, runs := beginLoginRequest(tx, c.GetSession(), c.GetRecord(), res)
	if !runs {
		return
	}
	switch {
	case c.GetNoRoom():
		r.room = wire.Code_BUDGET_EXCEEDED
	case r.room == wire.Code_BUDGET_EXCEEDED && c.GetMayEvict() && !c.IsLogout():
		r.room = wire.Code_OK // findRoom decides, because an eviction may free the space for the record
	}
	var outcome wire.Code
	switch {
	case c.IsLogout():
		outcome = saveLogout(tx, c, r.room)
	case r.room != wire.Code_OK:
		res.Code = r.room
	case c.Creates():
		outcome, res.Code = createLogin(tx, c)
	default:
		outcome, res.Code = changeLogin(tx, c)
	}
	if res.Code == wire.Code_OK {
		r.conclude(tx, &wire.Reply{Code: outcome}, res)
	}
}

// createLogin returns the outcome of a save that creates its login, or the code that refuses the command.
func createLogin(tx *state.Tx, c *wire.SaveLogin) (outcome, refusal wire.Code) {
	if tx.HasSession(c.GetSession()) {
		return wire.LoginRefused, wire.Code_OK
	}
	_, refusal = addLogin(tx, c)
	return wire.Code_OK, refusal
}

// addLogin adds a login whose id is free, or returns the code that refuses it.
func addLogin(tx *state.Tx, c *wire.SaveLogin) (*state.Session, wire.Code) {
	s := &state.Session{ID: c.GetSession(), Token: c.GetToken(), TTLUS: c.GetValue().GetTtlUs(), Verifier: c.GetNewVerifier()}
	switch {
	case tx.Cells().CheckHome(s.ID) != wire.Code_OK:
		return nil, wire.Code_OTHER_CELL
	case holdsOpen(tx, s.ID):
		return nil, wire.Code_RETRY
	}
	p := planSave(tx, s, c, true)
	if refusal := p.findRoom(tx, s, c); refusal != wire.Code_OK {
		return nil, refusal
	}
	beginSleepingSession(tx, s)
	tx.AddLogin(s)
	p.apply(tx, s, c)
	return s, wire.Code_OK
}

// changeLogin is like createLogin for a login that the request has loaded (G1). The login may have the user whom the save
// stores, because a visitor may send her password twice.
func changeLogin(tx *state.Tx, c *wire.SaveLogin) (outcome, refusal wire.Code) {
	s := findLogin(tx, c.GetSession())
	switch {
	case s == nil:
		return wire.LoginEnded, wire.Code_OK
	case !state.MatchesVerifier(s.Verifier, c.GetVerifier()):
		return wire.LoginRefused, wire.Code_OK
	case s.User != c.GetLoadedUser() && s.User != c.GetUser():
		return wire.LoginRefused, wire.Code_OK
	case !tx.IsFinal(7) && c.GetUser() == "" && tx.WouldMoveRecord(s) && tx.IsShareHalfFull(c.GetRecord().GetShare()):
		return outcome, wire.Code_TOO_MANY_KEYS // from level 7 on, state.Reader.YieldsRecords leaves room for the records of users
	}
	p := planSave(tx, s, c, false)
	if refusal = p.findRoom(tx, s, c); refusal == wire.Code_OK {
		p.apply(tx, s, c)
	}
	return wire.Code_OK, refusal
}

// saveLogout returns the outcome of a save that removes the loaded user. If there is no room for what remains of the login,
// it ends the login, so that no limit keeps a user logged in.
func saveLogout(tx *state.Tx, c *wire.SaveLogin, room wire.Code) (outcome wire.Code) {
	s := findLogin(tx, c.GetSession())
	if outcome = logoutOutcome(s, c.GetVerifier(), c.GetLoadedUser()); outcome != wire.Code_OK {
		return outcome
	}
	p := planSave(tx, s, c, false)
	if cmp.Or(room, p.findRoom(tx, s, c)) != wire.Code_OK {
		endLogin(tx, s)
		return wire.LoginEnded
	}
	p.apply(tx, s, c)
	return wire.Code_OK
}

// savePlan is the effect of a save on the keys of its login, and on other logins.
type savePlan struct {
	isNew   bool
	changes []*wire.Change // deletions come first, so the keys never exceed their final size by much
	grown   int            // in bytes; it may be negative
	evicted eviction
}

func planSave(tx *state.Tx, s *state.Session, c *wire.SaveLogin, isNew bool) (p savePlan) {
	p.isNew = isNew
	if c.ReplacesFields() && !isNew {
		p.changes = omittedFields(tx, s, c.GetFields())
	}
	for _, f := range c.GetFields() {
		p.changes = append(p.changes, &wire.Change{Key: state.LoginFieldPrefix + f.GetKey(), Value: f.GetValue(), Delete: f.GetDelete()})
	}
	if v := c.GetValue(); v != nil {
		p.changes = append(p.changes, &wire.Change{Key: state.LoginValueKey, Value: v.GetData()})
	}
	for _, change := range p.changes {
		p.grown -= tx.KeyBytes(s, change.GetKey())
		if !change.GetDelete() {
			p.grown += state.EntryBytes(change.GetKey(), change.GetValue())
		}
	}
	return p
}

// omittedFields returns the deletions of a login's independent fields that are not among the given ones, which are sorted.
func omittedFields(tx *state.Tx, s *state.Session, fields []*wire.Change) (deletions []*wire.Change) {
	compare := func(f *wire.Change, name string) int { return strings.Compare(f.GetKey(), name) }
	for _, key := range tx.KeyNames(s) {
		name, isField := strings.CutPrefix(key, state.LoginFieldPrefix)
		if _, isGiven := slices.BinarySearchFunc(fields, name, compare); isField && !isGiven {
			deletions = append(deletions, &wire.Change{Key: key, Delete: true})
		}
	}
	return deletions
}

func (p *savePlan) apply(tx *state.Tx, s *state.Session, c *wire.SaveLogin) {
	tx.NoteUnownedWrite()
	p.evicted.apply(tx)
	for _, change := range p.changes {
		tx.ChangeKey(s, change)
	}
	if len(c.GetNewVerifier()) > 0 {
		s.Verifier = c.GetNewVerifier()
	}
	setUser(tx, s, c.GetUser())
	s.ImportRunUS, s.ImportTag = 0, nil
	formerTTLUS := s.TTLUS
	if v := c.GetValue(); v != nil {
		s.TTLUS = v.GetTtlUs()
		s.DeadlineUS = v.GetDeadlineUs()
	}
	if c.GetExactTtl() || s.TTLUS != formerTTLUS {
		s.ResetTTL(tx.TimeUS())
	}
	if !c.GetExactTtl() && s.RenewalDueUS() <= tx.TimeUS() {
		s.RenewTTL(tx.TimeUS()) // so the next requests need not move the login in the index of expiries
	}
	s.Change = tx.Position()
}

// setUser records who has saved a login, and when.
func setUser(tx *state.Tx, s *state.Session, user string) {
	if s.User != user {
		s.User = user
		s.UserSinceUS = tx.WallUS()
	}
	tx.NoteLoginUse(s)
}
