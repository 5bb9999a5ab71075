package server_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

func withWebPort(_ int, cfg *server.Config) { cfg.Web = &server.Web{} }

// openSite creates a token with the site's name, and returns the site's logins.
func openSite(t *testing.T, c *testcluster.Cluster, name string, limits admin.TokenLimits) *backend.Logins {
	token, _, err := c.Admin().
		CreateAPIToken(rig.Context(t), admin.APITokenRequest{Name: name, Prefix: "login:" + name + ":", Limits: limits})
	rig.Must(t, err)
	client, err := backend.New(backend.Config{Nodes: []string{"http://" + c.User[0]}, Token: token})
	rig.Must(t, err)
	t.Cleanup(func() { client.Close() })
	logins, err := client.Logins(name)
	rig.Must(t, err)
	return logins
}

// createLogins creates logins of a user, or anonymous ones, and returns their cookies.
func createLogins(t *testing.T, site *backend.Logins, user string, count int) (cookies []string) {
	var saves errgroup.Group
	saves.SetLimit(32)
	ctx := rig.Context(t)
	for i := range count {
		cookie := fmt.Sprint("cookie-", user, i)
		cookies = append(cookies, cookie)
		saves.Go(func() error {
			_, _, err := site.Save(ctx, backend.Save{NewCookie: cookie, User: user, Value: []byte("1")})
			return err
		})
	}
	rig.Must(t, saves.Wait())
	return cookies
}

func expectMetrics(t *testing.T, n *server.Node, lines ...string) (page string) {
	t.Helper()
	w := httptest.NewRecorder()
	n.HTTPHandler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://127.0.0.1/metrics", nil))
	for _, line := range lines {
		if !strings.Contains(w.Body.String(), "\nbaton_"+line) {
			t.Errorf("the metrics lack %s", line)
		}
	}
	return w.Body.String()
}

func expectAdvice(t *testing.T, a *admin.Client, want ...string) admin.Status {
	t.Helper()
	st, err := a.Status(rig.Context(t))
	rig.Must(t, err)
	advice := st.Advice()
	if !slices.EqualFunc(advice, want, strings.Contains) {
		t.Errorf("the advice is %q, want %q", advice, want)
	}
	return st
}

func TestOperatorSeesASite(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Size: 1, Edit: withWebPort})
	ctx, operator := rig.Context(t), c.Admin()
	site := openSite(t, c, "shop", admin.TokenLimits{Sessions: 10, Bytes: 1 << 20})
	createLogins(t, site, "", 12)
	expectAdvice(t, operator, "site shop loses anonymous logins")
	cookie := createLogins(t, site, "ada", 9)[0]
	const loads = 50
	for range loads { // most take the socket's shortcut
		_, err := site.Load(ctx, cookie)
		rig.Must(t, err)
	}
	st := expectAdvice(t, operator, "the quota of sessions of token shop is 90% full")
	shop, usage := st.Sites[0], st.Tokens[0].Usage
	if l := shop.Logins; l.Users != 9 || l.Anonymous+l.Evicted != 12 || usage.Logins != l || st.Sessions.Asleep != 0 {
		t.Errorf("the site has %+v, its token %+v, and the cluster %+v", l, usage, st.Sessions)
	}
	if b := usage.Bytes; b.Used <= b.Anonymous || (b.Anonymous > 0) != (shop.Logins.Anonymous > 0) {
		t.Errorf("the token's bytes are %+v", b)
	}
	if r := shop.Requests[0]; r.Operation != "load" || r.Count != loads || r.LatencyUS.Max == 0 {
		t.Errorf("the loads are %+v", r)
	}
	expectMetrics(t, c.Nodes[0], `logins{kind="user",site="shop"} 9`, `token_quota{token="shop",unit="sessions",what="limit"} 10`,
		`login_request_seconds_count{operation="load",site="shop"} 50`, `logins_evicted_total{site="shop"} 1`)

	_, err := operator.RevokeAPIToken(ctx, "shop")
	rig.Must(t, err)
	if _, err := site.Load(ctx, cookie); err == nil {
		t.Fatal("a revoked token loads a login")
	}
	expectAdvice(t, operator, "site shop had 1 request refused in the last minute (token_unknown)")
	for _, name := range []string{"invented", "INVENTED!"} {
		resp, err := http.Post("http://"+c.User[0]+"/v1/logins/"+name+"/load", "", nil)
		rig.Must(t, err)
		_, _ = io.Copy(io.Discard, resp.Body)
		_ = resp.Body.Close()
	}
	page := expectMetrics(t, c.Nodes[0], `login_refusals_total{code="token_unknown",operation="load",site="shop"} 1`)
	if strings.Contains(strings.ToLower(page), "invented") {
		t.Error("a stranger has named a series")
	}
}

func TestOperatorEndsLoginsInAllCells(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, testcluster.Options{Edit: withWebPort})
	other := c.AddCell("b")
	ctx, operator := rig.Context(t), c.Admin()
	rig.Await(t, "a plan", func() error { return operator.BalanceCells(ctx) })
	rig.Eventually(t, "balanced cells", func() bool {
		cells, _ := operator.Cells(ctx)
		return cells.Settled
	})
	shop, blog := openSite(t, c, "shop", admin.TokenLimits{}), openSite(t, c, "blog", admin.TokenLimits{})
	groups := []struct {
		selection admin.LoginSelection
		cookies   []string
	}{
		{admin.LoginSelection{Site: "shop", User: "ada"}, createLogins(t, shop, "ada", 20)},
		{admin.LoginSelection{Site: "shop", Anonymous: true}, createLogins(t, shop, "", 1100)}, // more than a page
		{admin.LoginSelection{Site: "shop", All: true}, createLogins(t, shop, "bob", 20)},
	}
	createLogins(t, blog, "ada", 20)
	tokens, err := operator.APITokens(ctx)
	rig.Must(t, err)
	if want := (admin.LoginCounts{Users: 40, Anonymous: 1100}); tokens[1].Usage.Logins != want {
		t.Errorf("the token counts %+v, want %+v", tokens[1].Usage.Logins, want)
	}
	if err := operator.ResetSite(ctx, "shop"); baton.CodeOf(err).String() != "condition_failed" {
		t.Errorf("the reset of a site with logins: %v", err)
	}
	for _, g := range groups {
		count, err := operator.CountLogins(ctx, g.selection)
		rig.Must(t, err)
		ended, err := operator.EndLogins(ctx, admin.EndLoginsRequest{LoginSelection: g.selection})
		rig.Must(t, err)
		if int(count) != len(g.cookies) || ended != (admin.EndedLogins{Count: len(g.cookies)}) {
			t.Errorf("%+v: %d are counted, and %+v ended, want %d", g.selection, count, ended, len(g.cookies))
		}
		for _, cookie := range g.cookies {
			if l, err := shop.Load(ctx, cookie); l != nil || err != nil {
				t.Fatalf("%+v: a load gives %+v, %v", g.selection, l, err)
			}
		}
	}
	rig.Must(t, operator.ResetSite(ctx, "shop"))
	if list, err := operator.Logins(ctx, "blog", "ada"); len(list) != 20 || err != nil {
		t.Errorf("the other site has %d logins: %v", len(list), err)
	}

	c.Kill(other...)
	wholeBlog := admin.LoginSelection{Site: "blog", All: true}
	if _, err := operator.EndLogins(ctx, admin.EndLoginsRequest{LoginSelection: wholeBlog}); err == nil {
		t.Error("all logins have ended, although a cell is down")
	}
	if tokens, err := operator.APITokens(ctx); err != nil || tokens[0].MissingIn != "cell b" {
		t.Errorf("without a cell, the tokens are %+v, %v", tokens, err)
	}
}

func TestEndsAreAnnounced(t *testing.T) {
	t.Parallel()
	dir, soon := t.TempDir(), time.Now().Add(24*time.Hour)
	redisCert, err := tls.LoadX509KeyPair(rig.WriteCertificate(t, dir, soon))
	rig.Must(t, err)
	c := testcluster.Start(t, testcluster.Options{Size: 1, Edit: func(_ int, cfg *server.Config) {
		cfg.Web = &server.Web{}
		cfg.Web.CertFile, cfg.Web.KeyFile = rig.WriteCertificate(t, dir, soon)
		cfg.Redis = server.Redis{Addr: "127.0.0.1:0", TLS: &tls.Config{Certificates: []tls.Certificate{redisCert}}}
	}})
	ctx, operator := rig.Context(t), c.Admin()
	for name, life := range map[string]time.Duration{"soon": time.Hour, "late": admin.OperatorLife} {
		_, _, err = operator.CreateAPIToken(ctx, admin.APITokenRequest{Name: name, Life: life})
		rig.Must(t, err)
		for _, holder := range []string{name, "renewed"} {
			_, err = operator.CreateOperator(ctx, admin.OperatorRequest{Name: holder, Role: "admin", Life: life, Out: t.TempDir()})
			rig.Must(t, err)
		}
	}
	expectAdvice(t, operator, "the Redis port at n1 ends", "the web port at n1 ends", "token soon ends", "operator soon ends")
	expectMetrics(t, c.Nodes[0], `certificate_end_timestamp_seconds{of="web"}`, `certificate_end_timestamp_seconds{of="redis"}`,
		`token_end_timestamp_seconds{token="soon"}`, `operator_end_timestamp_seconds{operator="soon"}`)

	rig.WriteCertificate(t, dir, time.Now().Add(-time.Hour))
	st, err := operator.Status(ctx)
	rig.Must(t, err)
	if why := st.WhyUnhealthy(0); st.Healthy || !strings.Contains(why, "the web port ended") {
		t.Errorf("after the end, healthy is %t: %s", st.Healthy, why)
	}
}
