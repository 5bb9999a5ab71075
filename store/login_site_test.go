package store

import (
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

func (h *harness) beginImport() (runUS uint64) {
	return h.ok(&wire.Command{Kind: &wire.Command_CheckImport{CheckImport: &wire.CheckImport{Site: "shop"}}}).TimeUs
}

func (h *harness) importCmd(runUS uint64, cookie, user string) *wire.Command {
	cmd := h.saveCmd(save{newCookie: cookie, user: user, value: "1"})
	cmd.GetSaveLogin().Record = nil
	cmd.GetSaveLogin().Imported = &wire.ImportedLogin{RunUs: runUS, TtlLeftUs: ttl / 2, Tag: []byte(user + " 1")}
	return cmd
}

func endSiteCmd(c *wire.EndSiteLogins, cookies ...string) *wire.Command {
	c.Site = "shop"
	for _, cookie := range cookies {
		c.Sessions = append(c.Sessions, idOfCookie(cookie))
	}
	return &wire.Command{Kind: &wire.Command_EndSiteLogins{EndSiteLogins: c}}
}

func TestImportReplacesAnEarlierImport(t *testing.T) {
	h := newHarness(t)
	rehearsal := h.beginImport()
	h.ok(h.importCmd(rehearsal, "first", "bob"))
	late := h.importCmd(rehearsal, "logged out", "eve")
	h.ok(late)

	run := h.beginImport()
	h.expectOutcome("a second import", h.importCmd(run, "first", "ada"), wire.Code_OK, "ada 1")
	if left := h.s.Header(loginID).ExpiresUS - h.s.TimeUS(); left != ttl/2 {
		t.Errorf("the login has %d µs left, want %d", left, ttl/2)
	}
	h.ok(endSiteCmd(&wire.EndSiteLogins{ImportRunUs: run}, "first", "logged out"))
	h.refuse(wire.Code_CONDITION_FAILED, late)
	h.expectLogins("first")
}

func markCmd(runUS uint64, mark wire.SiteMark) *wire.Command {
	return commandOf(&wire.MarkSite{Site: "shop", RunUs: runUS, Mark: mark})
}

// confirmCmd confirms logins as importCmd stores them for the user "ada", with a whole idle timeout.
func confirmCmd(runUS uint64, cookies ...string) *wire.Command {
	c := &wire.ConfirmLogins{Site: "shop", RunUs: runUS}
	for _, cookie := range cookies {
		c.Logins = append(c.Logins, &wire.ConfirmedLogin{Verifier: verifierOf(cookie), Tag: []byte("ada 1"), TtlUs: ttl})
	}
	return commandOf(c)
}

func TestImportKeepsOnlyWhatItConfirmsOrStores(t *testing.T) {
	h := newHarness(t)
	first := h.beginImport()
	for _, cookie := range []string{"first", "prolonged"} {
		h.ok(h.importCmd(first, cookie, "ada"))
	}
	late := h.importCmd(first, "changed", "bob")
	h.ok(late)

	run := h.beginImport()
	h.ok(markCmd(run, wire.SiteMark_SITE_MARK_UNSPECIFIED))
	h.refuse(wire.Code_CONDITION_FAILED, late)
	h.refuse(wire.Code_CONDITION_FAILED, confirmCmd(first, "first"))
	h.tick(second)
	h.ok(commandOf(&wire.ProlongLogin{Session: idOfCookie("prolonged"), Verifier: verifierOf("prolonged")}))
	if skipped := h.ok(confirmCmd(run, "changed", "first", "new")).Skipped; !slices.Equal(skipped, []uint32{0, 2}) {
		t.Errorf("the logins %v are to be sent", skipped)
	}
	if left := h.s.Header(loginID).ExpiresUS - h.s.TimeUS(); left != ttl {
		t.Errorf("the login has %d µs left, want %d", left, ttl)
	}
	h.ok(endSiteCmd(&wire.EndSiteLogins{ImportRunUs: run}, "first", "prolonged", "changed"))
	h.expectLogins("first")
}

func TestSiteIsClosedWhileItsFormerStoreIsInCharge(t *testing.T) {
	h := newHarness(t)
	change := func() *wire.Command {
		return h.saveCmd(save{cookie: "first", loadedUser: "ada", user: "ada", value: "2"})
	}
	expectClosed := func() {
		h.refuse(wire.SiteClosed, change())
		h.refuse(wire.SiteClosed, h.logoutCmd("first", "ada"))
		h.refuse(wire.SiteClosed, commandOf(&wire.ProlongLogin{Session: loginID, Verifier: verifierOf("first")}))
	}
	run := h.beginImport()
	h.ok(markCmd(run, wire.SiteMark_SITE_MARK_CLOSE))
	h.ok(h.importCmd(run, "first", "ada"))
	expectClosed()
	open := markCmd(h.beginImport(), wire.SiteMark_SITE_MARK_OPEN)
	h.ok(open)
	h.ok(change())
	h.refuse(wire.Code_CONDITION_FAILED, markCmd(run+second, wire.SiteMark_SITE_MARK_CLOSE))

	leave := markCmd(h.s.Site("shop").ImportRunUS+1, wire.SiteMark_SITE_MARK_LEAVE)
	h.ok(leave)
	h.refuse(wire.Code_CONDITION_FAILED, open)
	expectClosed()

	run = h.beginImport()
	h.ok(markCmd(run, wire.SiteMark_SITE_MARK_OPEN))
	h.refuse(wire.Code_CONDITION_FAILED, leave)
	if skipped := h.ok(confirmCmd(run, "first")).Skipped; len(skipped) != 1 {
		t.Error("an import has confirmed a login that was changed since the former import")
	}
}

func TestImportUndoesNoRequest(t *testing.T) {
	reset := &wire.Command{Kind: &wire.Command_ResetSite{ResetSite: &wire.ResetSite{Site: "shop"}}}
	for name, serve := range map[string]func(*harness){
		"a save":   func(h *harness) { h.ok(h.saveCmd(save{cookie: "first", loadedUser: "ada", user: "ada"})) },
		"a logout": func(h *harness) { h.ok(h.logoutCmd("first", "ada")) },
		"end all": func(h *harness) {
			h.ok(&wire.Command{Kind: &wire.Command_EndUserLogins{EndUserLogins: &wire.EndUserLogins{User: "ada", Sessions: []string{loginID}}}})
		},
		"an operator's close": func(h *harness) {
			c := &wire.CloseUnowned{Session: loginID, Epoch: h.s.Header(loginID).Epoch}
			h.ok(&wire.Command{Kind: &wire.Command_CloseUnowned{CloseUnowned: c}})
		},
		"the end of a site's logins": func(h *harness) { h.ok(endSiteCmd(&wire.EndSiteLogins{}, "first")) },
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t)
			run := h.beginImport()
			copied := h.importCmd(run, "first", "ada")
			h.ok(copied)
			h.refuse(wire.Code_CONDITION_FAILED, reset)
			serve(h)
			h.refuse(wire.Code_CONDITION_FAILED, copied)
			h.refuse(wire.Code_CONDITION_FAILED, endSiteCmd(&wire.EndSiteLogins{ImportRunUs: run + 1}, "first"))

			h.ok(endSiteCmd(&wire.EndSiteLogins{}, "first"))
			h.ok(reset)
			h.refuse(wire.Code_CONDITION_FAILED, copied)
			h.ok(h.importCmd(h.beginImport(), "first", "ada"))
		})
	}
}

func TestSiteServesAgainInTheEntryOfItsReset(t *testing.T) {
	h := newHarnessWithLogin(t)
	h.entry(h.logoutCmd("first", "ada"), commandOf(&wire.ResetSite{Site: "shop"}), h.saveCmd(save{newCookie: "other"}))
	if site := h.s.Site("shop"); !site.HasServed || site.ImportRunUS == 0 {
		t.Errorf("after a logout, a reset and a save, the site is %+v", site)
	}
}

func TestImportEvictsNothing(t *testing.T) {
	h := newHarness(t)
	h.createLimitedToken("site", "", &wire.Quota{Sessions: 1})
	run := h.beginImport()
	h.ok(h.importCmd(run, "first", ""))
	h.refuse(wire.Code_QUOTA_EXCEEDED, h.importCmd(run, "second", "ada"))
}

func TestRecoveredSiteRefusesImports(t *testing.T) {
	h := newHarness(t)
	h.ok(h.importCmd(h.beginImport(), "first", "ada"))
	if err := h.s.RecoverAsNewCluster(recovery(h.s, 0)); err != nil || !h.s.Site("shop").HasServed {
		t.Errorf("after the recovery the site is %+v: %v", h.s.Site("shop"), err)
	}
}

func TestEndingAnonymousLoginsSparesUsers(t *testing.T) {
	h := newHarness(t)
	h.visit("first", "stranger")
	h.ok(h.saveCmd(save{cookie: "first", user: "ada"}))
	h.ok(endSiteCmd(&wire.EndSiteLogins{AnonymousOnly: true}, "first", "stranger"))
	h.expectLogins("first")
}
