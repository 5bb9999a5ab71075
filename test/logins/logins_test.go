package logins

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/alexedwards/scs/v2"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/backend/scsstore"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// fixture is one library on a cluster.
type fixture struct {
	*site   // it has long timeouts, and sends the cookie with each response
	start   func(*testing.T, settings)
	cluster *testcluster.Cluster
	logins  *backend.Logins
}

var table = map[string]func(fixture, *testing.T){
	"one value":                     fixture.testOneValue,
	"independent fields":            fixture.testIndependentFields,
	"a deploy changes those fields": fixture.testChangedIndependence,
	"reads store nothing":           fixture.testReadsStoreNothing,
	"an explicit save stores":       fixture.testExplicitSave,
	"users never mix":               fixture.testUsersNeverMix,
	"a logout is final":             fixture.testLogoutIsFinal,
	"a logout can repeat":           fixture.testLogoutCanRepeat,
	"a rotation":                    fixture.testRotation,
	"a dead cookie does nothing":    fixture.testDeadCookie,
	"a logout beside a rotation":    fixture.testLogoutBesideRotation,
	"a logout beside a new user":    fixture.testLogoutBesideNewUser,
	"a cookie that was given up":    fixture.testGivenUpCookie,
	"lists":                         fixture.testLists,
	"end the others":                fixture.testEndOthers,
	"end all beside rotations":      fixture.testEndAllBesideRotations,
	"access":                        fixture.testAccess,
	"a revocation":                  fixture.testRevocation,
	"a watch ends":                  fixture.testWatchEnds,
	"a flood of strangers":          fixture.testFlood,
	"remember me":                   fixture.testRememberMe,
	"idle timeout":                  fixture.testIdleTimeout,
	"a socket saves or checks":      fixture.testSocket,
	"a deploy changes the timeout":  fixture.testChangedTimeout,
	"a logout after a failed save":  fixture.testLogoutAfterFailedSave,
	"a logout that is too large":    fixture.testLargeLogout,
	"absolute timeout":              fixture.testAbsoluteTimeout,
	"like the library's own":        fixture.testLikeOwnStore,
	"parallel requests":             fixture.testOrders,
	"all fields merged":             fixture.testOrdersFindMergedFields,
}

// rowsWithTwoCells are the rows whose requests may concern several logins.
var rowsWithTwoCells = []string{
	"a logout is final", "a rotation", "lists", "end the others", "end all beside rotations", "a revocation", "a watch ends",
}

func TestStores(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	fixtures := startFixtures(t, c)
	runRows(t, fixtures, slices.Collect(maps.Keys(table)))
	if testing.Short() {
		t.Run("watched logins", func(t *testing.T) { testWatches(t, c, fixtures) })
	} else {
		for name, f := range fixtures { // one crowd at a time, so that the descriptors suffice
			t.Run("watched logins of "+name, func(t *testing.T) { testWatches(t, c, map[string]fixture{name: f}) })
		}
	}
	t.Run("a token in a header", fixtures["scs"].testTokenInHeader)
	t.Run("kills", func(t *testing.T) { testKills(t, c, fixtures) })
	t.Run("outage", func(t *testing.T) { testOutage(t, c, fixtures) })
}

func TestStoresWithTwoCells(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	addCell(t, c)
	runRows(t, startFixtures(t, c), rowsWithTwoCells)
}

// startCluster starts nodes whose Mux has no handlers, and which admit any user to any session.
func startCluster(t *testing.T) *testcluster.Cluster {
	return testcluster.Start(t, testcluster.Options{Mux: handlers.NewMux, Edit: func(_ int, cfg *server.Config) {
		cfg.Web = &server.Web{}
		cfg.Authorize = func(_ context.Context, r server.AuthRequest) (handlers.Identity, error) {
			return handlers.Identity{Name: string(r.Credentials)}, nil
		}
	}})
}

// addCell returns when a second cell has half of the slots.
func addCell(t *testing.T, c *testcluster.Cluster) {
	c.AddCell("second")
	rig.Await(t, "the first cell knows the leader of the second", func() error { return c.Admin().BalanceCells(rig.Context(t)) })
	rig.Eventually(t, "the cells are balanced", func() bool {
		status, err := c.Admin().Cells(rig.Context(t))
		return err == nil && status.Settled && status.Cell("second").Slots > 0
	})
}

// newClient returns a back end for the nodes of the first cell, and its settings for a site.
func newClient(t *testing.T, c *testcluster.Cluster, req admin.APITokenRequest) (*backend.Client, settings) {
	token, _, err := c.Admin().CreateAPIToken(rig.Context(t), req)
	rig.Must(t, err)
	cfg := settings{Token: token, Idle: 3600, Lifetime: 7200, Independent: []string{"tab*"}}
	for _, addr := range c.User[:3] {
		cfg.Nodes = append(cfg.Nodes, "http://"+addr)
	}
	client, err := backend.New(backend.Config{Nodes: cfg.Nodes, Token: token})
	rig.Must(t, err)
	t.Cleanup(client.Close)
	return client, cfg
}

func startFixtures(t *testing.T, c *testcluster.Cluster) map[string]fixture {
	client, cfg := newClient(t, c, admin.APITokenRequest{Name: "site", Prefix: "login:"})
	fixtures := map[string]fixture{}
	for name, start := range availableLibraries() {
		cfg.Site = name
		logins, err := client.Logins(name)
		rig.Must(t, err)
		fixtures[name] = fixture{startSite(t, start, cfg), start, c, logins}
	}
	return fixtures
}

func runRows(t *testing.T, fixtures map[string]fixture, rows []string) {
	t.Run("table", func(t *testing.T) {
		for library, f := range fixtures {
			for _, name := range rows {
				t.Run(library+"/"+name, func(t *testing.T) {
					t.Parallel()
					table[name](f, t)
				})
			}
		}
	})
}

// with starts another site on the same logins.
func (f fixture) with(t *testing.T, edit func(*settings)) *site {
	cfg := f.settings
	edit(&cfg)
	return startSite(t, f.start, cfg)
}

func (f fixture) idsOf(t *testing.T, user string) (ids []string) {
	logins, err := f.logins.List(rig.Context(t), user)
	rig.Must(t, err)
	for _, l := range logins {
		ids = append(ids, l.ID)
	}
	return ids
}

// sessionOf returns the id of the session that holds a user's only login.
func (f fixture) sessionOf(t *testing.T, user string) string {
	return "login:" + f.Site + ":" + f.idsOf(t, user)[0]
}

// testOneValue has the requests with which one request's address and another's code would log a stranger in.
func (f fixture) testOneValue(t *testing.T) {
	b := f.logIn(t, "eve", "put address eve", "put code 1")
	slow := b.begin("wait", "put address eve", "put code 2")
	b.do("put address ada", "put code 3")
	b.accept(slow())
	b.want("address:eve code:2 user:eve")
}

func (f fixture) testChangedIndependence(t *testing.T) {
	b := f.logIn(t, "ada", "put tab1 old", "put tab2 old", "put note old", "put memo old")
	b.site = f.with(t, func(s *settings) { s.Independent = []string{"note", "memo"} })
	b.do("put tab1 new", "delete tab2", "put note new", "delete memo")
	b.want("note:new tab1:new user:ada")
	b.site = f.site
	b.want("note:new tab1:new user:ada")
}

func (f fixture) testExplicitSave(t *testing.T) {
	b := f.logIn(t, "ada", "put room lobby")
	socket := b.begin("wait", "put room lobby", "save")
	b.do("put room game")
	b.accept(socket())
	b.want("room:lobby user:ada")
}

func (f fixture) testIndependentFields(t *testing.T) {
	ada := f.logIn(t, "ada", "put tab0 1", "put tab1 0")
	var slow []func() response
	for _, step := range []string{"put tab1 1", "put tab2 2", "put tab3 3", "put cart tea", "delete tab0"} {
		slow = append(slow, ada.begin("wait", step))
	}
	reader := ada.begin("wait")
	var requests sync.WaitGroup
	for _, finish := range slow {
		requests.Go(func() {
			if err := finish().err; err != nil {
				t.Error(err)
			}
		})
	}
	requests.Wait()
	ada.accept(reader())
	ada.want("cart:tea tab1:1 tab2:2 tab3:3 user:ada")

	rotation := ada.begin("wait", "renew")
	ada.do("put tab4 thief")
	ada.accept(rotation())
	ada.want("cart:tea tab1:1 tab2:2 tab3:3 user:ada")
}

func (f fixture) testReadsStoreNothing(t *testing.T) {
	b := f.logIn(t, "reader")
	inspect := func() admin.SessionContent {
		content, err := f.cluster.Admin().ReadSession(rig.Context(t), admin.ReadRequest{ID: f.sessionOf(t, "reader")})
		rig.Must(t, err)
		return content
	}
	before := inspect()
	for range 20 {
		b.do("put user reader")
		b.want("user:reader")
	}
	if after := inspect(); after.Index != before.Index || after.Owner != "" {
		t.Errorf("reads have changed or woken the session: %+v, then %+v", before, after)
	}
}

func (f fixture) testUsersNeverMix(t *testing.T) {
	b := f.logIn(t, "ada")
	writer, renewer, switcher := b.begin("wait", "put card adas"), b.begin("wait", "renew"), b.begin("wait", "put user bob")
	b.do("put role admin")
	b.accept(switcher())
	b.wantNoCookie(writer(), true)
	b.want("user:bob")
	if r := renewer(); r.err == nil || len(r.cookies) > 0 && !strings.HasSuffix(b.cookie, r.cookies[0].Value) {
		t.Errorf("a rotation for the former user got the cookies %v and the error %v", r.cookies, r.err)
	}
	b.want("user:bob")
}

func (f fixture) testLogoutIsFinal(t *testing.T) {
	for _, logout := range [][]string{{"logout"}, {"endall leaver"}, {"delete user", "renew"}} {
		b := *f.logIn(t, "leaver")
		readers := []func() response{b.begin("wait"), b.begin("wait", "stream"), b.begin("put a 1", "save", "wait")}
		writers := []func() response{
			b.begin("wait", "put a 2"), b.begin("wait", "put a 2", "stream"), b.begin("wait", "put a 2", "save"),
			b.begin("wait", "renew"), b.begin("wait", "renew", "put user other"),
			b.begin("wait", "delete user", "renew", "save", "put user leaver"),
			b.begin("wait", "delete user", "save", "renew", "put user leaver"),
		}
		rig.Must(t, b.fetch(logout...).err)
		for _, finish := range readers {
			b.wantNoCookie(finish(), false)
		}
		for _, finish := range writers {
			b.wantNoCookie(finish(), true)
		}
		b.want("")
		if ids := append(f.idsOf(t, "leaver"), f.idsOf(t, "other")...); len(ids) > 0 {
			t.Errorf("after %q the user has the logins %v", logout, ids)
		}
	}
}

func (f fixture) testLogoutCanRepeat(t *testing.T) {
	for _, logout := range [][]string{{"logout"}, {"delete user"}, {"renew", "delete user"}, {"delete user", "save", "renew"}} {
		if f.Site == "django" && logout[0] == "renew" { // Django rotates at once, while the request still has the user
			continue
		}
		b := f.logIn(t, "ada")
		former, second := *b, b.begin(append([]string{"wait"}, logout...)...)
		b.do(logout...)
		b.accept(second())
		b.want("")
		former.want("")
		former.do(logout...)
	}
	for i := 0; i < 20 && f.Site == "express"; i++ { // only there can a site omit the wait
		b := f.logIn(t, "ada")
		b.do("hurry")
		b.want("")
	}
}

func (f fixture) testRotation(t *testing.T) {
	b := f.logIn(t, "rotator", "put a 1")
	ids := f.idsOf(t, "rotator")
	former, reader, writer, second := *b, b.begin("wait"), b.begin("wait", "put a 2"), b.begin("wait", "renew")
	b.do("renew", "put c 3")
	b.wantNoCookie(reader(), false)
	b.wantNoCookie(writer(), true)
	b.wantNoCookie(second(), true)
	b.want("a:1 c:3 user:rotator")
	former.want("")
	if after := f.idsOf(t, "rotator"); !slices.Equal(after, ids) {
		t.Errorf("the login had the id %v, and now has %v", ids, after)
	}

	visitor := &browser{t: t, site: f.site}
	visitor.do("put cart tea")
	reset := visitor.begin("wait", "renew")
	visitor.do("put code valid")
	visitor.accept(reset())
	planted, again := *visitor, visitor.begin("wait", "renew", "put user ada")
	visitor.do("renew", "put user ada")
	visitor.accept(again())
	visitor.want("cart:tea user:ada")
	planted.want("")
}

// A former cookie, and the login's id with an invented rest, neither read nor change nor end the login.
func (f fixture) testDeadCookie(t *testing.T) {
	b := f.logIn(t, "victim")
	first := *b
	b.do("renew")
	second := *b
	b.do("renew")
	for _, thief := range []browser{first, second} {
		thief.want("")
		rig.Must(t, thief.fetch("logout").err)
		rig.Must(t, thief.fetch("put card stolen").err)
	}
	ctx, forged := rig.Context(t), backend.RotatedCookie(f.idsOf(t, "victim")[0])
	if l, err := f.logins.Load(ctx, forged); l != nil || err != nil {
		t.Errorf("a forged cookie has loaded %+v, %v", l, err)
	}
	if isValid, err := f.logins.Prolong(ctx, forged); isValid || err != nil {
		t.Errorf("a forged cookie has prolonged the login: %v", err)
	}
	for _, user := range []string{"victim", "thief", ""} {
		save := backend.Save{Cookie: forged, LoadedUser: "victim", User: user, Value: []byte("x")}
		if _, outcome, err := f.logins.Save(ctx, save); outcome != backend.Refused {
			t.Errorf("a forged cookie has saved the user %q: %q, %v", user, outcome, err)
		}
	}
	if outcome, err := f.logins.End(ctx, forged, ""); outcome != backend.Ended {
		t.Errorf("a forged cookie has logged out: %q, %v", outcome, err)
	}
	b.want("user:victim")
}

// A logout must not report a success while its login lives on under a new cookie.
func (f fixture) testLogoutBesideRotation(t *testing.T) {
	for _, logout := range []string{"logout", "delete user"} {
		b := f.logIn(t, "ada")
		late := b.begin("wait", logout)
		b.do("renew")
		b.wantNoCookie(late(), true)
		b.want("user:ada")
	}
}

// No save follows these rotations. Only the site for Express has the step "respond".
func (f fixture) testGivenUpCookie(t *testing.T) {
	requests := [][]string{{"renew", "crash"}}
	if f.Site == "express" {
		requests = append(requests, []string{"respond", "renew"})
	}
	for _, steps := range requests {
		b := f.logIn(t, "quitter")
		_ = b.fetch(steps...)
		rig.Eventually(t, "the former cookie ends", func() bool { return len(b.fetch().Fields) == 0 })
	}
}

func (f fixture) testLogoutBesideNewUser(t *testing.T) {
	b := f.logIn(t, "ada")
	logout := b.begin("wait", "delete user")
	b.do("put user admin")
	b.accept(logout())
	b.want("")
}

func (f fixture) testLists(t *testing.T) {
	devices := map[string]*browser{}
	for _, name := range []string{"phone", "laptop", "tablet"} {
		devices[name] = f.logIn(t, "lister", "put device "+name)
	}
	elsewhere := f.with(t, func(s *settings) { s.Site += ".other" }).logIn(t, "lister", "put device phone")
	phone, ids := devices["phone"], map[string]string{}
	for _, l := range phone.do("list lister").Logins {
		ids[l.Device] = l.ID
		if l.IsCurrent != (l.Device == "phone") {
			t.Errorf("the phone gets %+v", l)
		}
	}
	devices["laptop"].do("renew")
	phone.do("end lister "+ids["laptop"], "end stranger "+ids["tablet"], "end lister nonsense")
	devices["laptop"].want("")
	devices["tablet"].want("device:tablet user:lister")
	phone.do("endall lister")
	devices["tablet"].want("")
	elsewhere.want("device:phone user:lister")
}

func (f fixture) testEndOthers(t *testing.T) {
	b, tablet := f.logIn(t, "owner"), f.logIn(t, "owner")
	thief := *b
	b.do("endothers owner")
	b.want("user:owner")
	tablet.want("")
	thief.want("")

	// If the thief rotates first, she loses the login, but so does he.
	thief, late := *b, b.begin("wait", "endothers owner")
	thief.do("renew")
	b.wantNoCookie(late(), true)
	thief.want("")
}

func (f fixture) testEndAllBesideRotations(t *testing.T) {
	for range 10 {
		var thieves sync.WaitGroup
		var hasEnded atomic.Bool
		for range 3 {
			thief := f.logIn(t, "robbed")
			thief.do("renew")
			thieves.Go(func() {
				for isLast := false; !isLast; {
					isLast = hasEnded.Load()
					r := thief.fetch("renew")
					if r.err != nil || r.Fields["user"] == "" {
						return
					}
					thief.accept(r)
				}
				t.Error("a thief has outlasted the end of all logins")
			})
		}
		(&browser{t: t, site: f.site}).do("endall robbed")
		hasEnded.Store(true)
		thieves.Wait()
	}
}

// No ordinary request reaches a login, although these nodes admit everybody, and the token covers its id.
func (f fixture) testAccess(t *testing.T) {
	b := f.logIn(t, "mallory")
	id := f.sessionOf(t, "mallory")
	for _, header := range [][2]string{{"Baton-Credentials", "mallory"}, {"Authorization", "Bearer " + f.Token}} {
		for _, route := range []string{"GET /keys", "POST /keys?open", "GET /keys/value", "GET /pushes", "PUT ", "DELETE "} {
			method, path, _ := strings.Cut(route, " ")
			if _, body := f.send(t, method, "sessions/"+id+path, header); !strings.Contains(body, `"bad_session_id"`) {
				t.Errorf("%s with %s gives %s", route, header[0], body)
			}
		}
		if _, body := f.send(t, http.MethodGet, "sessions?prefix="+id, header); body != `{"sessions":[]}` {
			t.Errorf("a list with %s has %s", header[0], body)
		}
	}
	if status, body := f.send(t, http.MethodPost, "logins/"+f.Site+"/list", [2]string{"Baton-Credentials", "mallory"}); status != 401 {
		t.Errorf("a user's list of logins gives %d %s", status, body)
	}
	b.want("user:mallory")
	b.site = f.with(t, func(s *settings) { s.Site += ".another" })
	b.want("")
}

func (f fixture) send(t *testing.T, method, path string, header [2]string) (status int, body string) {
	req, _ := http.NewRequestWithContext(rig.Context(t), method, f.Nodes[0]+"/v1/"+path, nil)
	req.Header.Set(header[0], header[1])
	resp, err := http.DefaultClient.Do(req)
	rig.Must(t, err)
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text)
}

func (f fixture) testRevocation(t *testing.T) {
	user, ctx := "stolen-at-"+f.Site, rig.Context(t)
	phone, laptop := f.logIn(t, user), f.logIn(t, user)
	namesake := f.with(t, func(s *settings) { s.Site += ".blog" }).logIn(t, user)

	_, err := f.cluster.Admin().Disconnect(ctx, admin.DisconnectRequest{Identity: user, Session: "room"})
	rig.Must(t, err)
	_, err = f.cluster.Admin().Disconnect(ctx, admin.DisconnectRequest{Identity: user})
	if baton.CodeOf(err) != baton.CodeBadRequest {
		t.Errorf("with two sites, the revocation has returned %v", err)
	}
	phone.want("user:" + user)

	out, err := f.cluster.Admin().Disconnect(ctx, admin.DisconnectRequest{Identity: user, Site: f.Site})
	if err != nil || out.Logins != 2 {
		t.Errorf("got %+v, %v; want two ended logins", out, err)
	}
	phone.want("")
	laptop.want("")
	namesake.want("user:" + user)

	out, err = f.cluster.Admin().Disconnect(ctx, admin.DisconnectRequest{Identity: user})
	if err != nil || out.Logins != 1 || out.Site != f.Site+".blog" {
		t.Errorf("got %+v, %v; want the login at the only site", out, err)
	}
	namesake.want("")
}

// awaitEnd waits until a user has no login. It lists the logins, which must not prolong them.
func (f fixture) awaitEnd(t *testing.T, user string) {
	b := browser{t: t, site: f.site}
	rig.Eventually(t, "the login ends", func() bool { return len(b.do("list "+user).Logins) == 0 })
}

func (f fixture) testRememberMe(t *testing.T) {
	// A request that changes only an independent field must not shorten the login again.
	b := f.with(t, func(s *settings) { s.Idle = 0 }).logIn(t, "remembered")
	slow := b.begin("wait", "put tab 1")
	b.do("remember")
	b.accept(slow())
	s, err := f.cluster.Admin().Session(rig.Context(t), f.sessionOf(t, "remembered"))
	const long = 360 * 24 * time.Hour
	hasShortTTL := s.TTLS >= 0 && s.TTLS < int64(long.Seconds())
	if err != nil || hasShortTTL || !s.Deadline.IsZero() && time.Until(s.Deadline) < long {
		t.Errorf("got the TTL %d s and the deadline %v, %v; want a year", s.TTLS, s.Deadline, err)
	}

	brief := f.with(t, func(s *settings) { s.Idle, s.Lifetime = 0, 1 })
	remembered, forgotten := brief.logIn(t, "ada", "remember"), brief.logIn(t, "forgotten", "put device phone")
	f.awaitEnd(t, "forgotten")
	remembered.want("user:ada")
	forgotten.want("")
}

func (f fixture) testIdleTimeout(t *testing.T) {
	s := f.with(t, func(s *settings) { s.Idle = 6 })
	used, idle := s.logIn(t, "ada"), s.logIn(t, "idler", "put device phone")
	rig.Eventually(t, "the idle login ends", func() bool { return len(used.do("list idler").Logins) == 0 })
	used.want("user:ada")
	idle.want("")
}

// A request that stays open, as a socket does, keeps its login by saving it, and not by loading it.
func (f fixture) testSocket(t *testing.T) {
	s := f.with(t, func(s *settings) { s.Idle = 6 })
	saver := s.logIn(t, "saver")
	saving := saver.start(slices.Repeat([]string{"wait", "save"}, 100)...)
	defer saving.finish() // before the test's context ends, or the site would be left waiting at a gate
	checking := s.logIn(t, "checker").start(slices.Repeat([]string{"wait", "reload"}, 100)...)
	defer checking.finish()
	for range time.Tick(500 * time.Millisecond) {
		saving.advance()
		if len(f.idsOf(t, "checker")) == 0 {
			break
		}
		checking.advance()
		if checking.response != nil {
			t.Fatal("the checks have kept the login, or have failed:", checking.response.err)
		}
	}
	saver.want("user:saver")
}

// Outside its middleware, the store for scs loads and commits a login by its token.
func (f fixture) testTokenInHeader(t *testing.T) {
	client, err := backend.New(backend.Config{Nodes: f.Nodes, Token: f.Token})
	rig.Must(t, err)
	defer client.Close()
	manager := scs.New()
	store, err := scsstore.New(manager, scsstore.Config{Client: client, Site: f.Site, User: userOf})
	rig.Must(t, err)

	b := f.logIn(t, "phone-app")
	former := *b
	ctx, err := store.Load(rig.Context(t), b.cookie)
	rig.Must(t, err)
	manager.Put(ctx, "theme", "dark")
	rig.Must(t, manager.RenewToken(ctx))
	b.cookie, _, err = store.Commit(ctx)
	rig.Must(t, err)
	if token := store.Token(ctx); token != b.cookie {
		t.Errorf("Token returns %q, and Commit %q", token, b.cookie)
	}
	b.want("theme:dark user:phone-app")
	former.want("")
}

// The new timeout reaches a login that only reads.
func (f fixture) testChangedTimeout(t *testing.T) {
	b := f.with(t, func(s *settings) { s.IsBrowserCookie = true }).logIn(t, "poller")
	b.site = f.with(t, func(s *settings) { s.Idle = 2 })
	b.do()
	f.awaitEnd(t, "poller")
}

func (f fixture) testLogoutAfterFailedSave(t *testing.T) {
	for _, logout := range []string{"logout", "delete user"} {
		_ = f.logIn(t, "unlucky").fetch("renew", "fill big 1000000", "trysave", "delete big", logout, "reject")
		if ids := f.idsOf(t, "unlucky"); len(ids) > 0 {
			t.Errorf("after %q the user still has the logins %v", logout, ids)
		}
	}
}

func (f fixture) testLargeLogout(t *testing.T) {
	b := f.logIn(t, "hoarder")
	for i := range 9 {
		rig.Must(t, b.fetch(fmt.Sprintf("fill tab%d 95000", i)).err)
	}
	rig.Must(t, b.fetch("delete user").err)
	if ids := f.idsOf(t, "hoarder"); len(ids) > 0 {
		t.Errorf("the user still has the logins %v", ids)
	}
}

func (f fixture) testAbsoluteTimeout(t *testing.T) {
	b := f.with(t, func(s *settings) { s.Lifetime = 2 }).logIn(t, "busy")
	rig.Eventually(t, "the login ends although it is used", func() bool { return len(b.do().Fields) == 0 })
	rig.Eventually(t, "the cluster removes it", func() bool { return len(f.idsOf(t, "busy")) == 0 })
}

// testLikeOwnStore sends random requests, some with former cookies, to the store and to the library's own.
func (f fixture) testLikeOwnStore(t *testing.T) {
	control := f.with(t, func(s *settings) { s.IsControl = true })
	steps := []string{"put a 1", "put a 2", "put  empty", "put b é", "delete a", "put user x", "put user y", "delete user", "renew", "save"}
	rng, history := rand.New(rand.NewPCG(1, 1)), [][2]browser{{{t: t, site: f.site}, {t: t, site: control}}}
	for range 120 {
		pair := history[len(history)-1]
		if rng.IntN(5) == 0 {
			pair = history[rng.IntN(len(history))]
		}
		var request []string
		for range rng.IntN(4) {
			request = append(request, steps[rng.IntN(len(steps))])
		}
		if rng.IntN(10) == 0 {
			request = append(request, "logout")
		}
		got, want := pair[0].do(request...), pair[1].do(request...)
		hasValue := func(c *http.Cookie) bool { return c.Value != "" }
		if !maps.Equal(got.Fields, want.Fields) || (pair[0].cookie == "") != (pair[1].cookie == "") ||
			slices.ContainsFunc(got.cookies, hasValue) != slices.ContainsFunc(want.cookies, hasValue) {
			t.Fatalf("request %d, %q: got %v, want %v", len(history), request, got, want)
		}
		history = append(history, pair)
	}
}

func testKills(t *testing.T, c *testcluster.Cluster, fixtures map[string]fixture) {
	var staying, gone []browser
	for _, f := range fixtures {
		staying = append(staying, *f.logIn(t, "ada", "put kills 0"))
	}
	for node := range c.Nodes {
		for _, f := range fixtures {
			b := f.logIn(t, "bob")
			gone = append(gone, *b)
			b.do("logout")
		}
		c.Kill(node)
		for _, b := range staying {
			b.want(fmt.Sprintf("kills:%d user:ada", node))
			b.do(fmt.Sprint("put kills ", node+1))
		}
		for _, b := range gone {
			b.want("")
		}
		rig.Must(t, c.Open(node))
	}
}

func testOutage(t *testing.T, c *testcluster.Cluster, fixtures map[string]fixture) {
	var browsers []*browser
	var streams []<-chan struct{}
	var requests []func() response
	for _, f := range fixtures {
		b, leaver := f.logIn(t, "ada"), f.logIn(t, "bob")
		browsers = append(browsers, b)
		streams = append(streams, b.watch())
		f.awaitWatching(t, 1)
		requests = append(requests, func() response { return b.fetch() }, leaver.begin("wait", "put a 1"), leaver.begin("wait", "logout"))
	}
	c.Kill(0, 1)
	var failing sync.WaitGroup
	for _, finish := range requests {
		failing.Go(func() { browser{t: t}.wantNoCookie(finish(), true) })
	}
	failing.Wait()
	rig.Must(t, c.Open(0, 1))
	for _, b := range browsers {
		rig.Await(t, "a probe ends the outage", func() error { return b.fetch().err })
		b.want("user:ada")
	}
	for _, closed := range streams {
		select {
		case <-closed:
			t.Error("the outage has closed a watched stream")
		default:
		}
	}
}
