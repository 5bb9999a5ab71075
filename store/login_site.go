package store

import (
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// This file has the rules for a whole site: the import of its logins from a former store (G8), and the end of all its logins.
// Until the site has served, Session.UsedUS of a login is the number of the import that has stored it, or a later time.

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
	switch site := tx.Site(c.GetSite()); {
	case api.CheckSite(c.GetSite()) != nil:
		res.Code = wire.Code_BAD_REQUEST
	case site.HasServed:
		res.Code = wire.Code_CONDITION_FAILED
	default:
		res.TimeUs = max(uint64(tx.WallUS()), site.ImportRunUS+1)
	}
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
		s.ResetTTL(tx.TimeUS())
		s.ExpiresUS = state.SaturatingAdd(tx.TimeUS(), leftUS)
	}
	s.UsedUS = int64(runUS)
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
		isImportedAgain := runUS != 0 && uint64(s.UsedUS) >= runUS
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
