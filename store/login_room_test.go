package store

import (
	"fmt"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/wire"
)

// visitCmd creates a login at a site, and may evict. The user of an anonymous login is "".
func (h *harness) visitCmd(site, cookie, user string, bytes int) *wire.Command {
	cmd := h.saveCmd(save{newCookie: cookie, user: user, value: strings.Repeat("x", bytes)})
	c := cmd.GetSaveLogin()
	c.Session = api.SitePrefix(site) + api.ParseCookie(cookie).Handle
	c.Record = h.newRecord(c.Session)
	c.MayEvict = true
	return cmd
}

// visit creates logins at the site "shop", a millisecond apart. Those whose cookie begins with "user" have a user.
func (h *harness) visit(cookies ...string) {
	h.t.Helper()
	for _, cookie := range cookies {
		user := ""
		if strings.HasPrefix(cookie, "user") {
			user = cookie
		}
		h.ok(h.visitCmd("shop", cookie, user, 0))
		h.tick(1000)
	}
}

// expectLogins checks that the site "shop" has exactly the logins with the given first cookies.
func (h *harness) expectLogins(cookies ...string) {
	h.t.Helper()
	for _, cookie := range cookies {
		if !h.s.HasSession(idOfCookie(cookie)) {
			h.t.Errorf("the login %s has ended", cookie)
		}
	}
	if got := h.s.CountLogins(); got != len(cookies) {
		h.t.Errorf("there are %d logins, want %v", got, cookies)
	}
}

func TestAnonymousLoginsYieldInAFullQuota(t *testing.T) {
	h := newHarness(t)
	h.createLimitedToken("site", "", &wire.Quota{Sessions: 4})
	h.visit("first", "cart", "idle", "newer")
	h.expectLogins("first", "cart", "idle", "newer")

	h.ok(h.saveCmd(save{cookie: "first", user: "ada"}))
	expiry := h.s.Header(idOfCookie("cart")).ExpiresUS
	note := &wire.ProlongLogin{Session: idOfCookie("cart"), Verifier: verifierOf("cart"), OnlyNotesUse: true}
	h.ok(&wire.Command{Kind: &wire.Command_ProlongLogin{ProlongLogin: note}})
	if h.s.Header(idOfCookie("cart")).ExpiresUS != expiry {
		t.Error("the note of a use has restarted the idle timeout")
	}
	h.refuse(wire.Code_QUOTA_EXCEEDED, h.saveCmd(save{newCookie: "user1", user: "bob"}))
	h.visit("user1", "stranger")
	h.expectLogins("first", "cart", "user1", "stranger")

	h.visit("user2", "user3")
	h.refuse(wire.Code_QUOTA_EXCEEDED, h.visitCmd("shop", "user4", "eve", 0))
	h.expectLogins("first", "user1", "user2", "user3")
	if users, anonymous, evicted := h.s.TokenLogins("site"); users != 4 || anonymous != 0 || evicted != 4 {
		t.Errorf("the token has %d logins of users, %d anonymous ones, and %d evictions", users, anonymous, evicted)
	}
}

func TestSaveEvictsOnlyIfThatMakesItFit(t *testing.T) {
	h := newHarness(t)
	h.createLimitedToken("site", "", &wire.Quota{Bytes: 10_000})
	h.visit("first", "second", "third", "fourth")
	h.refuse(wire.Code_QUOTA_EXCEEDED, h.visitCmd("shop", "user", "ada", 10_000))
	grow := h.saveCmd(save{cookie: "first", value: strings.Repeat("x", 4000)})
	grow.GetSaveLogin().MayEvict = true
	h.ok(grow)
	h.expectLogins("first", "fourth")
}

func TestLargestSiteYieldsBeyondAQuarterOfTheBudget(t *testing.T) {
	const budget = 4 << 20
	h := newHarness(t)
	h.setDiskBudget(budget)
	h.visit("cart")
	for i := range 200 {
		h.ok(h.visitCmd("blog", fmt.Sprint(i), "", 40_000))
	}
	h.visit("user", "stranger")
	used, limit := h.s.AnonymousRoom()
	if used > limit || used < limit-50_000 || limit != budget/4 || !h.s.HasSession(idOfCookie("cart")) {
		t.Errorf("anonymous logins have %d of %d bytes, or the smaller site has lost one", used, limit)
	}

	// No other shortage ends a login.
	h.setDiskBudget(2 * budget)
	for i := 0; h.do(h.visitCmd("blog", fmt.Sprint("user", i), "ada", 100_000)).Code == wire.Code_OK; i++ {
	}
	if after, _ := h.s.AnonymousRoom(); after != used {
		t.Errorf("users have displaced %d bytes of anonymous logins that were within their part", used-after)
	}
}

func TestUsersLogInAfterTheBudgetWasLowered(t *testing.T) {
	h := newHarness(t)
	for i := range 50 {
		h.ok(h.visitCmd("shop", fmt.Sprint(i), "", 40_000))
	}
	h.setDiskBudget(1 << 20)
	h.visit("user")
	if got := h.s.CountLogins(); got != 50 {
		t.Errorf("%d logins remain; want one eviction", got)
	}
}

func TestStrangersLeaveRecordsForUsers(t *testing.T) {
	h := newHarness(t)
	h.createLimitedToken("site", "", &wire.Quota{Sessions: 3, Bytes: wire.ClientShareBytes})
	records := 2 * wire.ClientShareBytes / wire.RecordOverheadBytes
	apply := func(c *wire.Command) wire.Code { // the harness would check all records after each command
		h.index++
		results, _ := h.s.Apply(h.index, &wire.Entry{TimeUs: h.time, WallUs: h.wall, Commands: []*wire.Command{c}})
		return results[0].Code
	}
	for i := range records {
		if code := apply(h.visitCmd("shop", fmt.Sprint(i), "", 0)); code != wire.Code_OK {
			t.Fatalf("stranger %d: %v", i, code)
		}
	}
	for i := range records {
		create := h.visitCmd("shop", fmt.Sprint("leaves", i), "", 0)
		id, verifier := create.GetSaveLogin().GetSession(), create.GetSaveLogin().GetNewVerifier()
		if code := apply(create); code != wire.Code_OK {
			t.Fatalf("stranger %d, who logs out: %v", i, code)
		}
		apply(
			&wire.Command{Kind: &wire.Command_EndLogin{EndLogin: &wire.EndLogin{Session: id, Record: h.newRecord(id), Verifier: verifier}}},
		)
	}
	h.visit("first")
	for i := range records {
		if code := apply(h.saveCmd(save{cookie: "first"})); code != wire.Code_OK {
			t.Fatalf("change %d of a cart: %v", i, code)
		}
	}
	for range 10 {
		h.expectOutcome("a user's save", h.saveCmd(save{cookie: "first", user: "ada", value: "1"}), wire.Code_OK, "ada 1")
	}
}
