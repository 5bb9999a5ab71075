package recorded

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"time"

	"github.com/alexedwards/scs/v2"

	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/backend/scsstore"
	"github.com/baton-cluster/baton/test/rig"
)

func init() { recordLogins = (*cluster).recordLoginsOfSites }

// startSites starts a site for each library, and returns their addresses. Those of express-session and Django are the sites of
// test/logins, which describes their steps.
func (c *cluster) startSites(token string) map[string]string {
	sites := map[string]string{"scs": c.startSCS(token)}
	for _, l := range []struct{ name, language, program, file string }{
		{"express", "typescript", "node", "/sdk/typescript/test/express-site.js"},
		{"django", "python", python, "/sdk/python/tests/django_site.py"},
	} {
		if !hasSDK(c.t, l.language) {
			continue
		}
		sites[l.name] = rig.FreeAddr(c.t)
		settings, err := json.Marshal(map[string]any{
			"Addr": sites[l.name], "Nodes": []string{c.url()}, "Token": token, "Site": l.name, "Independent": []string{"theme"},
			"Idle": 0, "Lifetime": farSeconds, "IsControl": false, "Redis": "", "Database": "",
		})
		rig.Must(c.t, err)
		c.launch(l.name, []string{"SITE=" + string(settings), pythonPath}, l.program, root+l.file)
	}
	for name, addr := range sites {
		rig.Await(c.t, "the site with "+name, func() error {
			conn, err := net.Dial("tcp", addr)
			if err != nil {
				return err
			}
			return conn.Close()
		})
	}
	return sites
}

func (c *cluster) startSCS(token string) (addr string) {
	client, err := backend.New(backend.Config{Nodes: []string{c.url()}, Token: token})
	rig.Must(c.t, err)
	c.t.Cleanup(client.Close)
	manager := scs.New()
	manager.Lifetime = farSeconds * time.Second
	userOf := func(values map[string]any) string {
		user, _ := values["user"].(string)
		return user
	}
	store, err := scsstore.New(manager, scsstore.Config{Client: client, Site: "scs", User: userOf, Independent: []string{"theme"}})
	rig.Must(c.t, err)
	site := httptest.NewServer(store.LoadAndSave(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, fields := r.Context(), map[string]string{}
		for _, step := range r.URL.Query()["do"] {
			var err error
			switch words := strings.Fields(step); words[0] {
			case "put":
				manager.Put(ctx, words[1], words[2])
			case "renew":
				err = manager.RenewToken(ctx)
			case "logout":
				err = manager.Destroy(ctx)
			}
			if err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
		}
		for _, name := range manager.Keys(ctx) {
			fields[name] = manager.GetString(ctx, name)
		}
		_ = json.NewEncoder(w).Encode(map[string]any{"fields": fields})
	})))
	c.t.Cleanup(site.Close)
	return site.Listener.Addr().String()
}

// visit runs steps as a browser with the login's cookie, and returns the login afterwards.
func (c *cluster) visit(sites map[string]string, l login, steps ...string) login {
	c.t.Helper()
	target := fmt.Sprint("http://", sites[l.Library], "/?", url.Values{"do": steps}.Encode())
	req, err := http.NewRequestWithContext(rig.Context(c.t), http.MethodGet, target, nil)
	rig.Must(c.t, err)
	if l.Cookie != "" {
		req.AddCookie(&http.Cookie{Name: "session", Value: l.Cookie})
	}
	resp, err := http.DefaultClient.Do(req)
	rig.Must(c.t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	rig.Must(c.t, err)
	var page struct{ Fields map[string]string }
	if resp.StatusCode != http.StatusOK || json.Unmarshal(body, &page) != nil {
		c.t.Fatalf("%s, %q: status %d: %s", l.Library, steps, resp.StatusCode, body)
	}
	for _, cookie := range resp.Cookies() {
		l.Cookie = cookie.Value
	}
	l.Fields = page.Fields
	return l
}

// recordLoginsOfSites records, for each library, an anonymous login, a user's login, a rotated cookie, the cookie that it has
// replaced, and a logout.
func (c *cluster) recordLoginsOfSites(f *facts, round string) {
	sites := c.startSites(f.Token)
	for library := range sites {
		logIn := func(user string) login {
			return c.visit(sites, login{Library: library}, "renew", "put user "+user+round, "put cart tea", "put theme dark")
		}
		replaced, ended := logIn("bob"), logIn("eve")
		rotated := c.visit(sites, replaced, "renew")
		c.visit(sites, ended, "logout")
		replaced.Fields, ended.Fields = nil, nil
		f.Logins = append(f.Logins, c.visit(sites, login{Library: library}, "put cart jam"), logIn("ada"), rotated, replaced, ended)
	}
	c.checkLogins(f, sites)
}

func (c *cluster) checkLogins(f *facts, sites map[string]string) {
	c.t.Helper()
	for _, want := range f.Logins {
		if sites[want.Library] == "" {
			continue
		}
		if got := c.visit(sites, want); !maps.Equal(got.Fields, want.Fields) {
			c.t.Errorf("the cookie %s of %s gives %v, want %v", want.Cookie, want.Library, got.Fields, want.Fields)
		}
	}
}
