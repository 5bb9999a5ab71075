package logins

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// fixture is one library on the cluster.
type fixture struct {
	*site   // it has long timeouts, and sends the cookie with each response
	start   func(*testing.T, settings)
	cluster *testcluster.Cluster
	client  *backend.Client
}

var table = map[string]func(fixture, *testing.T){
	"parallel changes":           fixture.testParallelChanges,
	"reads store nothing":        fixture.testReadsStoreNothing,
	"users never mix":            fixture.testUsersNeverMix,
	"a logout is final":          fixture.testLogoutIsFinal,
	"a logout can repeat":        fixture.testLogoutCanRepeat,
	"a new id":                   fixture.testNewID,
	"a new id beside writers":    fixture.testNewIDBesideWriters,
	"a logout beside a new user": fixture.testLogoutBesideNewUser,
	"an id that was given up":    fixture.testGivenUpID,
	"lists":                      fixture.testLists,
	"access":                     fixture.testAccess,
	"remember me":                fixture.testRememberMe,
	"idle timeout":               fixture.testIdleTimeout,
	"absolute timeout":           fixture.testAbsoluteTimeout,
	"like the library's own":     fixture.testLikeOwnStore,
}

func TestStores(t *testing.T) {
	if os.Getenv("BATON_LOGINS") == "" {
		t.Skip("run make test-logins")
	}
	c := testcluster.Start(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) {
		cfg.Web = &server.Web{}
		cfg.Authorize = func(_ context.Context, r server.AuthRequest) (handlers.Identity, error) {
			return handlers.Identity{Name: string(r.Credentials)}, nil
		}
	}})
	token, _, err := c.Admin().CreateAPIToken(rig.Context(t), admin.APITokenRequest{Name: "site", Prefix: "login:"})
	rig.Must(t, err)
	cfg := settings{Token: token, Secret: "a secret of the sites", Idle: 3600, Lifetime: 7200}
	for _, addr := range c.User {
		cfg.Nodes = append(cfg.Nodes, "http://"+addr)
	}
	client, err := backend.New(backend.Config{Nodes: cfg.Nodes, Token: token})
	rig.Must(t, err)
	defer client.Close()
	fixtures := map[string]fixture{}
	for name, start := range availableLibraries() {
		cfg.Prefix = "login:" + name + ":"
		fixtures[name] = fixture{startSite(t, start, cfg), start, c, client}
	}
	t.Run("table", func(t *testing.T) {
		for library, f := range fixtures {
			for name, test := range table {
				t.Run(library+"/"+name, func(t *testing.T) {
					t.Parallel()
					test(f, t)
				})
			}
		}
	})
	t.Run("kills", func(t *testing.T) { testKills(t, c, fixtures) })
	t.Run("outage", func(t *testing.T) { testOutage(t, c, fixtures) })
}

// with starts another site on the same logins.
func (f fixture) with(t *testing.T, edit func(*settings)) *site {
	cfg := f.settings
	edit(&cfg)
	return startSite(t, f.start, cfg)
}

// renewsEmpty reports whether the library's new id has no fields, so that the site itself copies those that it has loaded.
func (f fixture) renewsEmpty() bool { return f.Prefix == "login:express:" }

func (f fixture) idsOf(t *testing.T, user string) (ids []string) {
	p, err := f.client.ListByIdentity(rig.Context(t), user, backend.ListOptions{Prefix: f.Prefix})
	rig.Must(t, err)
	for _, s := range p.Sessions {
		ids = append(ids, s.ID)
	}
	return ids
}

func (f fixture) testParallelChanges(t *testing.T) {
	ada := f.logIn(t, "ada", "put old 1", "put a 0")
	var slow []func() response
	for _, step := range []string{"put a 1", "put b 2", "put c 3", "put d 4", "put e 5", "delete old", "save"} {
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
	ada.want("a:1 b:2 c:3 d:4 e:5 user:ada")
}

func (f fixture) testReadsStoreNothing(t *testing.T) {
	b := f.logIn(t, "reader")
	inspect := func() admin.SessionContent {
		content, err := f.cluster.Admin().ReadSession(rig.Context(t), admin.ReadRequest{ID: f.idsOf(t, "reader")[0]})
		rig.Must(t, err)
		return content
	}
	before := inspect()
	for range 20 {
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
	b.wantNoCookie(renewer(), true)
	b.want("") // the renewer has given up the id
}

func (f fixture) testLogoutIsFinal(t *testing.T) {
	for _, logout := range [][]string{{"logout"}, {"endall leaver"}, {"delete user", "renew"}} {
		b := *f.logIn(t, "leaver")
		readers := []func() response{b.begin("wait"), b.begin("wait", "stream"), b.begin("put a 1", "save", "wait")}
		writers := []func() response{
			b.begin("wait", "put a 2"), b.begin("wait", "put a 2", "stream"), b.begin("wait", "put a 2", "save"),
			b.begin("wait", "renew"), b.begin("renew", "wait"), b.begin("wait", "renew", "put user other"),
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
		b := f.logIn(t, "ada")
		former, second := *b, b.begin(append([]string{"wait"}, logout...)...)
		b.do(logout...)
		b.accept(second())
		b.want("")
		former.want("")
		former.do(logout...)
	}
	for i := 0; i < 20 && f.Prefix == "login:express:"; i++ { // only there can a site omit the wait
		b := f.logIn(t, "ada")
		b.do("hurry")
		b.want("")
	}
}

func (f fixture) testNewID(t *testing.T) {
	b := f.logIn(t, "ada", "put a 1", "put b 1")
	former, reader, renewer := *b, b.begin("wait"), b.begin("renew", "put c 3", "wait")
	b.do("put a 2", "delete b")
	b.accept(renewer())
	b.wantNoCookie(reader(), false)
	if f.renewsEmpty() {
		b.want("a:1 b:1 c:3 user:ada")
	} else {
		b.want("a:2 c:3 user:ada")
	}
	former.want("")

	guest := &browser{t: t, site: f.site}
	guest.do("put cart tea")
	reset := guest.begin("wait", "renew")
	guest.do("put code valid")
	guest.accept(reset())
	second := guest.begin("wait", "renew", "put user ada")
	guest.do("renew", "put user ada")
	guest.accept(second())
	guest.want("cart:tea user:ada")
}

// Whoever has the old cookie cannot prevent a renewal by writing, and no write that has succeeded is lost.
func (f fixture) testNewIDBesideWriters(t *testing.T) {
	b := f.logIn(t, "ada")
	former, renewer := *b, b.begin("renew", "wait")
	var written [4]int
	var writers sync.WaitGroup
	for i := range written {
		former.do(fmt.Sprintf("put %d 0", i))
		writers.Go(func() {
			for written[i] < 1000 && former.fetch(fmt.Sprintf("put %d %d", i, written[i]+1)).Fields["user"] == "ada" {
				written[i]++
			}
		})
	}
	renewed := renewer()
	writers.Wait()
	b.accept(renewed)
	if !f.renewsEmpty() {
		b.want(fmt.Sprintf("0:%d 1:%d 2:%d 3:%d user:ada", written[0], written[1], written[2], written[3]))
	}
	former.want("")
}

// No save follows these renewals. Only the site for Express has the step "respond".
func (f fixture) testGivenUpID(t *testing.T) {
	requests := [][]string{{"renew", "crash"}}
	if f.renewsEmpty() {
		requests = append(requests, []string{"respond", "renew"})
	}
	for _, steps := range requests {
		_ = f.logIn(t, "quitter", "put device phone").fetch(steps...)
		f.awaitEnd(t, "quitter")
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
	f.with(t, func(s *settings) { s.Prefix += "other:" }).logIn(t, "lister", "put device phone")
	phone, ids := devices["phone"], map[string]string{}
	for _, l := range phone.do("list lister").Logins {
		ids[l.Device] = l.ID
		if l.IsCurrent != (l.Device == "phone") {
			t.Errorf("the phone gets %+v", l)
		}
	}
	phone.do("end lister "+ids["laptop"], "end stranger "+ids["tablet"], "end lister nonsense")
	devices["laptop"].want("")
	devices["tablet"].want("device:tablet user:lister")
	phone.do("renew", "endothers lister")
	devices["tablet"].want("")
	phone.want("device:phone user:lister")
}

func (f fixture) testAccess(t *testing.T) {
	b := f.logIn(t, "mallory")
	path := "/" + f.idsOf(t, "mallory")[0]
	for _, route := range []string{"GET " + path + "/keys", "POST " + path + "/keys", "GET " + path + "/keys/.user", "DELETE " + path, "GET "} {
		method, path, _ := strings.Cut(route, " ")
		req, _ := http.NewRequestWithContext(rig.Context(t), method, f.Nodes[0]+"/v1/sessions"+path, nil)
		req.Header.Set("Baton-Credentials", "mallory")
		resp, err := http.DefaultClient.Do(req)
		rig.Must(t, err)
		body, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode != http.StatusForbidden && string(body) != `{"sessions":[]}` {
			t.Errorf("%s gives the user %d %s", route, resp.StatusCode, body)
		}
	}
	b.site = f.with(t, func(s *settings) { s.Secret = "the secret of another site" })
	b.want("")
}

// awaitEnd waits until a user has no login. It lists the logins, which must not prolong them.
func (f fixture) awaitEnd(t *testing.T, user string) {
	b := browser{t: t, site: f.site}
	rig.Eventually(t, "the login ends", func() bool { return len(b.do("list "+user).Logins) == 0 })
}

func (f fixture) testRememberMe(t *testing.T) {
	// A request that has loaded the login earlier must not shorten it again.
	b := f.with(t, func(s *settings) { s.Idle = 0 }).logIn(t, "remembered")
	slow := b.begin("wait", "put a 1")
	b.do("remember")
	b.accept(slow())
	c, err := f.client.Session(f.idsOf(t, "remembered")[0]).Peek(rig.Context(t))
	if long := 360 * 24 * time.Hour; err != nil || c.TTL < long || !c.Deadline.IsZero() && time.Until(c.Deadline) < long {
		t.Errorf("got the TTL %v and the deadline %v, %v; want a year", c.TTL, c.Deadline, err)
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
	var requests []func() response
	for _, f := range fixtures {
		b, leaver := f.logIn(t, "ada"), f.logIn(t, "bob")
		browsers = append(browsers, b)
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
		b.want("user:ada")
	}
}
