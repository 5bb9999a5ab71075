package server_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// P7: a JSON Web Token opens a session only through AuthorizeOpen, at each port and in each cell, whatever its claims say.
func TestJWTOpensOnlyThroughAuthorizeOpen(t *testing.T) {
	t.Parallel()
	a := startCellsWithJWT(t)
	ada := a.jwtWithClaim("ada", "baton_sessions")("*")
	eve := a.jwtWithClaim("eve", "baton_sessions")("*")
	clients := map[string]*baton.Client{ada: a.clientWith(ada, a.User[0]), eve: a.clientWith(eve, a.User[0])}
	overHTTP := func(token string) apiClient { return apiClient{t: t, addr: a.User[0]}.with("Baton-Credentials", token) }

	_, err := clients[ada].Open(a.ctx, baton.OpenOptions{})
	wantCode(t, err, wire.Code_NOT_AUTHORISED)
	_, err = clients[eve].Create(a.ctx, "doc")
	wantCode(t, err, wire.Code_PERMISSION_DENIED)
	for cell := range 2 {
		plain, report, doc := findIDInCell("plain", cell), findIDInCell("report:", cell), findIDInCell("doc:", cell)
		// An open with a secret asks no hook, so even the user whom AuthorizeOpen allows is refused.
		for _, id := range []string{plain, report, doc} {
			_, err := clients[ada].Open(a.ctx, baton.OpenOptions{ID: id})
			wantCode(t, err, wire.Code_NOT_AUTHORISED)
			if code := a.openByWebSocket(a.ctx, id, ada); code != wire.Code_NOT_AUTHORISED {
				t.Errorf("a page opens %s: %v", id, code)
			}
			overHTTP(ada).expect("401 not_authorised", "PUT "+id)
		}
		for id, token := range map[string]string{plain: ada, report: ada, doc: eve} {
			_, err := clients[token].Join(a.ctx, id, baton.JoinOptions{Open: true})
			wantCode(t, err, wire.Code_UNKNOWN_SESSION)
			overHTTP(token).expect("404 unknown_session", "PUT "+id+"/keys/k?open 1")
			_, err = a.Nodes[0].Call(a.ctx, id, "kv.push", nil)
			wantCode(t, err, wire.Code_UNKNOWN_SESSION)
		}
		_, err := clients[ada].Join(a.ctx, doc, baton.JoinOptions{Open: true})
		rig.Must(t, err)
		_, err = a.clientWith(a.openToken("eve", "")(plain), a.User...).Open(a.ctx, baton.OpenOptions{ID: plain})
		rig.Must(t, err)
	}
}

// No ticket and no login closes a session that has a type, at any port and in any cell, also while its app is away.
func TestUserCannotCloseSessionWithType(t *testing.T) {
	t.Parallel()
	a := startCellsWithJWT(t)
	ada := a.jwtWithClaim("ada", "role")("customer")
	secrets := map[string][]byte{}
	open := func(prefix string) {
		for cell := range 2 {
			id, secret, err := a.Nodes[3*cell].OpenSession(a.ctx, server.SessionOptions{ID: findIDInCell(prefix, cell), Identity: "ada"})
			rig.Must(t, err)
			secrets[id] = secret
		}
	}
	open("doc:")
	open("newer-")    // only one node of the second cell has this type
	open("restored:") // as after a restore: it is not new, and no worker remembers its app
	app := connectApp(t, a.testCluster, awaitAppToken(a), "away")
	open("away:")
	open("plain:")
	app.disconnect()

	login := apiClient{t: t, addr: a.User[0]}.with("Baton-Credentials", ada)
	for id, secret := range secrets {
		ticket := login.with("Authorization", "Bearer "+baton.Ticket(id, secret))
		switch wire.TypePrefix(id) {
		case "plain:":
			ticket.expect("204", "DELETE "+id)
			continue
		case "doc:":
			login.expect("403 permission_denied", "DELETE "+id)
		}
		ticket.expect("403 permission_denied", "DELETE "+id)
		for _, port := range []opener{dialQUIC(a, a.User[0]), dialWebSocket(a, a.User[0])} {
			s := a.begin(port, &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
				Version: wire.Version, Session: id, Instance: randomBytes(wire.IDBytes), Fresh: true, Relay: true,
				Secret: secret, Credentials: []byte(ada), Grant: &wire.Grant{Allowed: wire.Permission_PERMISSION_INTERNAL},
			}}})
			if pass := s.next().GetAttached().GetPass(); pass == nil || bytes.Contains(pass, []byte("customer")) {
				t.Errorf("%s: the pass is %q", id, pass)
			}
			s.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Close{Close: &wire.CloseReq{}}})
			if got := s.next(); got.GetBye().GetCode() != wire.Code_PERMISSION_DENIED {
				t.Errorf("%s: a close gets %v", id, got)
			}
			_ = s.Close()
		}
		rig.Must(t, a.Nodes[0].CloseSession(a.ctx, id))
	}
}

// awaitAppToken returns a token for the apps of all types, once all nodes accept it.
func awaitAppToken(a *accessCluster) string {
	token, _, err := a.op.CreateAPIToken(a.ctx, admin.APITokenRequest{Name: "app", Role: admin.RoleApp})
	rig.Must(a.t, err)
	for _, addr := range a.User {
		rig.Eventually(a.t, "the node has the token", func() bool {
			ws, _, err := dialApp(a.ctx, addr, token)
			return err == nil && ws.CloseNow() == nil
		})
	}
	return token
}

// Each client of one user has the claims of its own token: at the owner, through another cell, and at each new owner.
func TestHandlersGetClaims(t *testing.T) {
	t.Parallel()
	a := startCellsWithJWT(t)
	tokenOf := a.jwtWithClaim("ada", "role")
	id, secret, err := a.Nodes[3].OpenSession(a.ctx, server.SessionOptions{ID: findIDInCell("doc:", 1), Shared: true})
	rig.Must(t, err)
	sessions := map[string]*baton.Session{}
	for way, addrs := range map[string][]string{"direct": a.User, "relayed": a.User[:1]} {
		sessions[way+"-login"], err = a.clientWith(tokenOf(way+"-login"), addrs...).Join(a.ctx, id, baton.JoinOptions{})
		rig.Must(t, err)
		sessions[way+"-ticket"], err = a.clientWith(tokenOf(way+"-ticket"), addrs...).Resume(a.ctx, id, secret)
		rig.Must(t, err)
	}
	role := baton.Method[struct{}, string]("role")
	check := func(when string) {
		for want, s := range sessions {
			called, err := role.Call(a.ctx, s, struct{}{})
			rig.Must(t, err)
			if queried, err := role.Query(a.ctx, s, struct{}{}); called != want || queried != want {
				t.Errorf("%s, %s calls as %q, and queries as %q, %v", when, want, called, queried, err)
			}
			overHTTP := apiClient{t: t, addr: a.User[0]}.with("Baton-Credentials", tokenOf(want))
			overHTTP.expect(`200 "`+want+`"`, "POST "+id+"/calls/role")
			overHTTP.expect(`200 "`+want+`"`, "GET "+id+"/queries/role")
		}
	}
	check("at first")
	target := 3 + (a.ownerIndex(sessions["direct-login"])+1)%3
	a.moveTo(a.ctx, a.op, id, a.Name(target))
	check("after a move")
	a.Kill(target)
	check("after a failover")
}

// startCellsWithJWT starts two balanced cells that accept JSON Web Tokens. Ada may open sessions of the type doc, and the type
// report has no AuthorizeOpen.
func startCellsWithJWT(t *testing.T) *accessCluster {
	key, authorize := newIssuer(t)
	admitAll := func(*handlers.View, handlers.AccessRequest) (baton.Permission, error) { return baton.PermitClose, nil }
	isAda := func(_ context.Context, l handlers.AccessRequest) (bool, error) { return l.User == "ada", nil }
	c := startCluster(t, testcluster.Options{Edit: func(i int, cfg *server.Config) {
		cfg.Authorize = authorize
		cfg.Web = &server.Web{}
		if i == 4 {
			cfg.Mux.HandleType("newer-", handlers.SessionType{TTL: time.Hour})
		}
		cfg.Mux.HandleType("doc:", handlers.SessionType{TTL: time.Hour, Authorize: admitAll, AuthorizeOpen: isAda})
		cfg.Mux.HandleType("report:", handlers.SessionType{TTL: time.Hour, Authorize: admitAll})
		addClub(cfg.Mux)
		cfg.Mux.HandleRead("role", func(v *handlers.View, _ []byte) ([]byte, error) {
			var claims struct{ Role json.RawMessage }
			err := json.Unmarshal(v.Identity().Claims, &claims)
			return claims.Role, err
		})
	}})
	c.AddCell("c1")
	a := &accessCluster{testCluster: c, ctx: rig.Context(t), key: key, op: c.Admin()}
	rig.Must(t, retryUntilFinal(a.ctx, func() error { return a.op.BalanceCells(a.ctx) }))
	rig.Eventually(t, "the cells are balanced", func() bool {
		status, err := a.op.Cells(a.ctx)
		return err == nil && status.Settled && status.Cell("c1").Slots == wire.Slots/2
	})
	return a
}

// findIDInCell returns an id with a prefix that belongs to one of two balanced cells.
func findIDInCell(prefix string, cell int) string {
	for i := 0; ; i++ {
		if id := fmt.Sprint(prefix, i); cellOfID(id) == cell {
			return id
		}
	}
}
