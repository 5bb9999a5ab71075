package store

import (
	"bytes"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// This file has the rules for a whole site: the import of its logins from a former store and the way back (G8), and the end of
// all its logins.

// keptExpiryUS is how far the expiry of a confirmed login may be off. Two imports read the same expiry with different delays,
// which must not move each login in the index of expiries.
const keptExpiryUS = 1_000_000

// noteServed records that a request may have changed or ended the login with the given id.
func noteServed(tx *state.Tx, id string) {
	if name, _, isLogin := api.CutLoginID(id); isLogin {
		tx.NoteSiteServed(name)
	}
}

// refuseImports marks all sites of a state that a cluster goes back to. They may have served since.
func refuseImports(tx *state.Tx) {
	for _, site := range slices.Collect(state.Sites.All(tx)) {
		tx.NoteSiteServed(site.Name)
	}
}

func acceptsImport(site *state.Site, runUS uint64) bool {
	return !site.HasServed && runUS >= site.ImportRunUS
}

func applyCheckImport(tx *state.Tx, c *wire.CheckImport, res *wire.Result) {
	site := tx.Site(c.GetSite())
	if tx.IsFinal(7) {
		res.Site = &wire.SiteState{
			HasServed:   site.HasServed,
			IsClosed:    site.IsClosed,
			ImportRunUs: site.ImportRunUS,
			Users:       tx.UsersOfSite(site.Name),
		}
	}
	switch {
	case api.CheckSite(c.GetSite()) != nil:
		res.Code = wire.Code_BAD_REQUEST
	case site.HasServed:
		res.Code = wire.Code_CONDITION_FAILED
	default:
		res.TimeUs = max(uint64(tx.WallUS()), site.ImportRunUS+1)
	}
}

func applyMarkSite(tx *state.Tx, c *wire.MarkSite, res *wire.Result) {
	site, runUS := tx.Site(c.GetSite()), c.GetRunUs()
	switch mark := c.GetMark(); {
	case api.CheckSite(site.Name) != nil:
		res.Code = wire.Code_BAD_REQUEST
		return
	case mark == wire.SiteMark_SITE_MARK_LEAVE && runUS > site.ImportRunUS:
		site.HasServed = false
		site.IsClosed = true
	case !acceptsImport(site, runUS):
		res.Code = wire.Code_CONDITION_FAILED
		return
	case mark == wire.SiteMark_SITE_MARK_CLOSE:
		site.IsClosed = true
	case mark == wire.SiteMark_SITE_MARK_OPEN:
		site.IsClosed = false
	}
	site.ImportRunUS = runUS
	tx.PutSite(site)
}

func applyConfirmLogins(tx *state.Tx, c *wire.ConfirmLogins, res *wire.Result) {
	site, logins := tx.Site(c.GetSite()), c.GetLogins()
	isInvalid := func(l *wire.ConfirmedLogin) bool { return !l.IsValid() }
	switch {
	case api.CheckSite(site.Name) != nil, len(logins) > wire.ImportedLoginsMax, slices.ContainsFunc(logins, isInvalid):
		res.Code = wire.Code_BAD_REQUEST
		return
	case site.HasServed || c.GetRunUs() != site.ImportRunUS:
		res.Code = wire.Code_CONDITION_FAILED
		return
	}
	tx.NoteWriter(state.Writer{Sessions: true})
	for i, l := range logins {
		if !confirmLogin(tx, c.SessionOf(l), l, c.GetRunUs()) {
			res.Skipped = append(res.Skipped, uint32(i))
		}
	}
}

// confirmLogin reports whether the login is as an import has stored it with the same tag.
func confirmLogin(tx *state.Tx, id string, l *wire.ConfirmedLogin, runUS uint64) bool {
	if len(l.GetTag()) == 0 || checkLoginID(tx, id) != wire.Code_OK {
		return false
	}
	s := findLogin(tx, id)
	if s == nil || !state.MatchesVerifier(s.Verifier, l.GetVerifier()) || !bytes.Equal(s.ImportTag, l.GetTag()) {
		return false
	}
	formerUS := s.ExpiresUS
	s.TTLUS, s.DeadlineUS = l.GetTtlUs(), l.GetDeadlineUs()
	setTTLLeft(tx, s, l.GetTtlLeftUs())
	if max(s.ExpiresUS, formerUS)-min(s.ExpiresUS, formerUS) < keptExpiryUS {
		s.ExpiresUS = formerUS
	}
	s.ImportRunUS = runUS
	s.Change = tx.Position()
	return true
}

// setTTLLeft lets a login's idle timeout end after leftUS, or after all of it for 0.
func setTTLLeft(tx *state.Tx, s *state.Session, leftUS uint64) {
	s.ResetTTL(tx.TimeUS())
	if leftUS != 0 {
		s.ExpiresUS = state.SaturatingAdd(tx.TimeUS(), leftUS)
	}
}

// isOfImport reports whether an import has stored or confirmed a login. Level 6 has the import's number only in UsedUS, which
// each use changes.
func isOfImport(tx *state.Tx, s *state.Session, runUS uint64) bool {
	switch {
	case !tx.IsFinal(7):
		return uint64(s.UsedUS) >= runUS
	case s.ImportRunUS == 0: // the level may have risen during the import
		return uint64(s.UsedUS) == runUS
	}
	return s.ImportRunUS == runUS
}

// importLogin stores a login, or replaces what an earlier import has stored. It needs no idempotency record, because each
// request that could make a copy harmful makes the site refuse imports.
func importLogin(tx *state.Tx, c *wire.SaveLogin, res *wire.Result) (refusal wire.Code) {
	name, _, _ := api.CutLoginID(c.GetSession())
	site, runUS := tx.Site(name), c.GetImported().GetRunUs()
	switch refusal = checkLoginID(tx, c.GetSession()); {
	case refusal != wire.Code_OK:
		return refusal
	case !c.Creates(), c.GetMayEvict():
		return wire.Code_BAD_REQUEST
	case !acceptsImport(site, runUS):
		return wire.Code_CONDITION_FAILED
	case c.GetNoRoom():
		return wire.Code_BUDGET_EXCEEDED
	}
	s, refusal := putImportedLogin(tx, c)
	if refusal != wire.Code_OK {
		return refusal
	}
	if leftUS := c.GetImported().GetTtlLeftUs(); leftUS != 0 {
		setTTLLeft(tx, s, leftUS)
	}
	s.UsedUS = int64(runUS)
	if tx.IsFinal(7) {
		s.ImportRunUS, s.ImportTag = runUS, c.GetImported().GetTag()
	}
	if site.ImportRunUS != runUS {
		site.ImportRunUS = runUS
		tx.PutSite(site)
	}
	res.Reply = &wire.Reply{}
	return wire.Code_OK
}

func putImportedLogin(tx *state.Tx, c *wire.SaveLogin) (_ *state.Session, refusal wire.Code) {
	s := tx.Edit(c.GetSession())
	switch {
	case s == nil:
		return addLogin(tx, c)
	case !s.IsLogin():
		return nil, wire.Code_SESSION_EXISTS
	}
	p := planSave(tx, s, c, false)
	if refusal = p.findRoom(tx, s, c); refusal == wire.Code_OK {
		p.apply(tx, s, c)
	}
	return s, refusal
}

func applyEndSiteLogins(tx *state.Tx, c *wire.EndSiteLogins, res *wire.Result) {
	site, runUS := tx.Site(c.GetSite()), c.GetImportRunUs()
	switch {
	case api.CheckSite(site.Name) != nil, len(c.GetSessions()) > wire.EndedLoginsMax:
		res.Code = wire.Code_BAD_REQUEST
		return
	case runUS != 0 && !acceptsImport(site, runUS):
		res.Code = wire.Code_CONDITION_FAILED
		return
	}
	prefix := api.SitePrefix(site.Name)
	endListedLogins(tx, c.GetSessions(), res, func(s *state.Session) bool {
		isImportedAgain := runUS != 0 && isOfImport(tx, s, runUS)
		isSpared := isImportedAgain || c.GetAnonymousOnly() && s.User != ""
		return !isSpared && strings.HasPrefix(s.ID, prefix)
	})
	if runUS == 0 && res.EndedLogins > 0 {
		tx.NoteSiteServed(site.Name)
	}
}

func applyResetSite(tx *state.Tx, c *wire.ResetSite, res *wire.Result) {
	switch {
	case api.CheckSite(c.GetSite()) != nil:
		res.Code = wire.Code_BAD_REQUEST
	case tx.HasLogins(c.GetSite()):
		res.Code = wire.Code_CONDITION_FAILED
	default:
		// The new number refuses the late copies of earlier imports.
		site := tx.Site(c.GetSite())
		tx.PutSite(&state.Site{Name: site.Name, ImportRunUS: max(uint64(tx.WallUS()), site.ImportRunUS+1)})
	}
}
