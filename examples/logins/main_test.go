package main

import (
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/alexedwards/scs/v2"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

var _ scs.CtxStore = Store{}

// fixture is the site on a real cluster.
type fixture struct {
	cluster *testcluster.Cluster
	store   Store
	site    http.Handler
}

func (f fixture) request(t *testing.T, method, path, cookie string) *httptest.ResponseRecorder {
	r := httptest.NewRequestWithContext(t.Context(), method, path, nil)
	r.AddCookie(&http.Cookie{Name: "session", Value: cookie})
	w := httptest.NewRecorder()
	f.site.ServeHTTP(w, r)
	return w
}

// post returns the cookie that the response sets.
func (f fixture) post(t *testing.T, path, cookie string) string {
	t.Helper()
	w := f.request(t, http.MethodPost, path, cookie)
	if w.Code != http.StatusOK {
		t.Fatalf("%s: %d %s", path, w.Code, w.Body)
	}
	return w.Result().Cookies()[0].Value
}

func (f fixture) wantPage(t *testing.T, cookie, want string) {
	t.Helper()
	if got := f.request(t, http.MethodGet, "/me", cookie).Body.String(); got != want+"\n" {
		t.Errorf("got %q, want %q", got, want)
	}
}

// countEntries returns the length of the log.
func (f fixture) countEntries(t *testing.T) (entries uint64) {
	status, err := f.cluster.Admin().Status(rig.Context(t))
	rig.Must(t, err)
	for _, n := range status.Nodes {
		entries = max(entries, n.AppliedIndex)
	}
	return entries
}

func TestLogins(t *testing.T) {
	c := testcluster.Start(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) {
		cfg.Web = &server.Web{}
		cfg.Authorize = nil
	}})
	token, _, err := c.Admin().CreateAPIToken(rig.Context(t), admin.APITokenRequest{Name: "site", Prefix: "login:"})
	rig.Must(t, err)
	cfg := backend.Config{Token: token}
	for _, addr := range c.User {
		cfg.Nodes = append(cfg.Nodes, "http://"+addr)
	}
	client, err := backend.New(cfg)
	rig.Must(t, err)
	defer client.Close()
	f := fixture{c, Store{client, time.Hour, "secret"}, newSite(client, "secret")}

	t.Run("forgery", f.testForgery)
	t.Run("ends", f.testEnds)
	t.Run("reads", func(t *testing.T) { f.testReads(t, 0) })
	if !testing.Short() {
		// After five seconds a session leaves its owner's memory.
		t.Run("reads after a pause", func(t *testing.T) { f.testReads(t, 8*time.Second) })
	}
	t.Run("kills", f.testKills)
}

func (f fixture) testReads(t *testing.T, pause time.Duration) {
	const reads, readers = 200, 6
	ada := f.post(t, "/login?user=ada", "")
	time.Sleep(pause)
	before := f.countEntries(t)
	var wg sync.WaitGroup
	for first := range readers {
		wg.Go(func() {
			for i := first; i < reads; i += readers {
				f.wantPage(t, ada, "hello, ada")
			}
		})
	}
	wg.Wait()
	entries := f.countEntries(t) - before
	t.Logf("%d reads cost %d log entries", reads, entries)
	if entries > 2 {
		t.Error("want at most 2")
	}
}

// A stranger who can open and write sessions, but lacks the secret, cannot store a login.
func (f fixture) testForgery(t *testing.T) {
	stranger := Store{Client: f.store.Client, TTL: time.Hour}
	rig.Must(t, stranger.Commit("chosen", []byte("data"), time.Now().Add(time.Hour)))
	f.wantPage(t, "chosen", "log in first")
}

func (f fixture) testEnds(t *testing.T) {
	f.wantPage(t, "forged", "log in first")
	rig.Must(t, f.store.Delete("forged"))

	// A request loads the login before the logout, and stores it afterwards.
	ada := f.post(t, "/login?user=ada", "")
	data, _, err := f.store.Find(ada)
	rig.Must(t, err)
	f.post(t, "/logout", ada)
	rig.Must(t, f.store.Commit(ada, data, time.Now().Add(time.Hour)))
	f.wantPage(t, ada, "log in first")

	ada = f.post(t, "/login?user=ada", ada)
	f.wantPage(t, ada, "hello, ada")
	rig.Must(t, f.store.Commit(ada, data, time.Now().Add(-time.Second)))
	f.wantPage(t, ada, "log in first")
}

func (f fixture) testKills(t *testing.T) {
	ada := f.post(t, "/login?user=ada", "")
	bob := f.post(t, "/login?user=bob", "")
	f.post(t, "/logout", bob)
	for node := range f.cluster.Nodes {
		f.cluster.Kill(node)
		f.wantPage(t, ada, "hello, ada")
		f.wantPage(t, bob, "log in first")
		rig.Must(t, f.cluster.Open(node))
	}
	f.post(t, "/logout", ada)
	f.wantPage(t, ada, "log in first")
}
