package server_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton"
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

// startCellsWithJWT starts two balanced cells that accept JSON Web Tokens. Ada may open sessions of the type doc, and the type
// report has no AuthorizeOpen.
func startCellsWithJWT(t *testing.T) *accessCluster {
	key, authorize := newIssuer(t)
	admitAll := func(*handlers.View, handlers.Login) (baton.Permission, error) { return baton.PermitClose, nil }
	isAda := func(_ context.Context, l handlers.Login) (bool, error) { return l.User == "ada", nil }
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) {
		cfg.Authorize = authorize
		cfg.Web = &server.Web{}
		cfg.Mux.HandleType("doc:", handlers.SessionType{TTL: time.Hour, Authorize: admitAll, AuthorizeOpen: isAda})
		cfg.Mux.HandleType("report:", handlers.SessionType{TTL: time.Hour, Authorize: admitAll})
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
