package server_test

import (
	"encoding/json"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

func TestOpensOfABackEnd(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) {
		cfg.Web, cfg.Mux = &server.Web{}, handlers.KV()
		cfg.Mux.Use(func(next handlers.Invoker) handlers.Invoker { return next })
	}})
	ctx := rig.Context(t)
	token, _, err := c.Admin().CreateAPIToken(ctx, admin.APITokenRequest{Name: "shop"})
	rig.Must(t, err)
	backEnd := apiClient{t: t, addr: c.User[0]}.with("Authorization", "Bearer "+token)

	// A refused update opens nothing.
	backEnd.expect("200", `POST gone/keys?open {"set":{"a":0}}`)
	var read struct{ Version json.RawMessage }
	rig.Must(t, json.Unmarshal([]byte(backEnd.expect("200", "GET gone/keys").body), &read))
	backEnd.expect("204", "DELETE gone")
	backEnd.expect("409 condition_failed", `POST gone/keys?open {"set":{"a":1},"if_version":`+string(read.Version)+"}")
	backEnd.expect("404", "GET gone/keys")

	// An identity must be the opener.
	backEnd.expect("201", `PUT cart:ada {"identity":"eve"}`)
	backEnd.expect("409 session_exists", `PUT cart:ada {"identity":"ada"}`)
	backEnd.expect("400 bad_request", "PUT cart:ada/keys/card?open&identity=ada 1")
	backEnd.expect("200", `PUT cart:ada {"identity":"eve"}`)

	// An app's session stays closed to keys without its token.
	app := connectApp(t, c, createAppToken(t, c, "app", "away:"), "away")
	id, secret, err := c.Nodes[0].OpenSession(ctx, server.SessionOptions{ID: "away:1", Shared: true})
	rig.Must(t, err)
	app.disconnect()
	_, err = c.Admin().RevokeAPIToken(ctx, "app")
	rig.Must(t, err)
	guest, err := c.clientWith("", c.User...).Resume(ctx, id, baton.NarrowSecret(secret, baton.PermitCall))
	rig.Must(t, err)
	_, err = guest.Call(ctx, "kv.push", []byte("forged"))
	wantCode(t, err, wire.Code_PERMISSION_DENIED)
}
