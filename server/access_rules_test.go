package server_test

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// A node and a cell that join follow the cluster's rules. Their own values change nothing.
func TestNewNodesFollowTheAccessRules(t *testing.T) {
	t.Parallel()
	public, key, err := ed25519.GenerateKey(nil)
	rig.Must(t, err)
	der, err := x509.MarshalPKIXPublicKey(public)
	rig.Must(t, err)
	m := newMachines(t)
	run := func(i int, access admin.AccessRules) {
		m.configs[i].Authorize, m.configs[i].Web, m.configs[i].Access = nil, &server.Web{}, access
		m.run(i)
	}
	rig.Must(t, pki.InitShared(m.PKI, "n1", "127.0.0.1"))
	run(0, admin.AccessRules{"auth": string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})), "auth-audience": "shop"})
	op := m.on(0)
	run(m.enrolWith("n2", m.joinToken(op)), admin.AccessRules{"auth-issuer": "staging"})
	cell := m.enrolWith("b1", m.joinToken(op))
	m.configs[cell].Cell, m.configs[cell].Expect = "b", 1
	m.configs[cell].Tuning.UserRate = 1 << 30
	run(cell, admin.AccessRules{"auth": "anyone", "auth-audience": "blog", "web-origins": "*"})

	listSessions := func(node *server.Node, audience, origin string) int {
		claims := jwt.MapClaims{"sub": "ada", "aud": audience, "exp": time.Now().Add(time.Hour).Unix()}
		token, err := jwt.NewWithClaims(jwt.SigningMethodEdDSA, claims).SignedString(key)
		rig.Must(t, err)
		req, err := http.NewRequestWithContext(m.ctx, http.MethodGet, "http://"+node.UserAddr()+"/v1/sessions", nil)
		rig.Must(t, err)
		req.Header.Set("Baton-Credentials", token)
		req.Header.Set("Origin", origin)
		resp, err := http.DefaultClient.Do(req)
		rig.Must(t, err)
		defer resp.Body.Close()
		return resp.StatusCode
	}
	for _, n := range m.Nodes {
		rig.Eventually(t, "a login at "+n.Name(), func() bool { return listSessions(n, "shop", "") == http.StatusOK })
		if listSessions(n, "blog", "") == http.StatusOK || listSessions(n, "shop", "https://a.test") != http.StatusForbidden {
			t.Errorf("%s admits another application's token, or another site", n.Name())
		}
	}
	_, err = op.SetLimits(m.ctx, admin.LimitsChange{Access: admin.AccessRules{"web-origins": "https://a.test"}})
	rig.Must(t, err)
	for _, n := range m.Nodes {
		rig.Eventually(t, "the new origin at "+n.Name(), func() bool { return listSessions(n, "shop", "https://a.test") == http.StatusOK })
	}
	rig.Eventually(t, "the values that differ", func() bool {
		st, err := op.Status(m.ctx)
		return err == nil && slices.ContainsFunc(st.Nodes, func(n admin.NodeStatus) bool {
			return n.Name == "b1" && slices.Equal(n.DifferingSettings, []string{"auth", "auth-audience", "user-rate", "web-origins"})
		})
	})
}

func TestLockOutDecidesAboutAccessRules(t *testing.T) {
	t.Parallel()
	m := startMachines(t)
	op, thief := m.on(0), m.newAdmin("ada")
	set := func(a *admin.Client, access admin.AccessRules) {
		_, err := a.SetLimits(m.ctx, admin.LimitsChange{Access: access})
		rig.Must(t, err)
	}
	set(op, admin.AccessRules{"auth-issuer": "ours"})
	set(thief, admin.AccessRules{"auth-audience": "none", "web-origins": "*"})

	req := admin.LockOutRequest{Names: []string{"ada"}, Set: admin.AccessRules{"auth-audience": "shop"}}
	for _, req.Keep = range [][]string{nil, {"web-origins"}, {"web-origins=https://a.test"}} {
		_, err := op.LockOut(m.ctx, req)
		wantCode(t, err, wire.Code_BAD_REQUEST)
	}
	req.Keep = []string{"web-origins=*"}
	m.lockOut(op, req, "lock-out operator ada, revoke setting auth-audience=none")
	want := admin.AccessRules{"auth-issuer": "ours", "auth-audience": "shop", "web-origins": "*"}
	if l, err := m.on(0).Limits(m.ctx); err != nil || !maps.Equal(l.Access, want) {
		t.Errorf("the rules are %v: %v", l.Access, err)
	}
}

func TestFailedStartFoundsNothing(t *testing.T) {
	t.Parallel()
	m := newMachines(t)
	rig.Must(t, pki.InitShared(m.PKI, "n1", "127.0.0.1"))
	for name, spoil := range map[string]func(*server.Config){
		"user port":   func(c *server.Config) { c.UserAddr = c.MgmtAddr },
		"Redis port":  func(c *server.Config) { c.Redis.Addr = c.MgmtAddr },
		"certificate": func(c *server.Config) { c.Web = &server.Web{CertFile: "missing.crt", KeyFile: "missing.key"} },
	} {
		cfg := m.configs[0]
		cfg.Access = admin.AccessRules{"auth": "anyone"}
		spoil(&cfg)
		if _, err := server.Open(m.ctx, cfg); err == nil || !strings.Contains(err.Error(), name) {
			t.Fatalf("a start with a wrong %s: %v", name, err)
		}
	}
	m.run(0)
	if l, err := m.on(0).Limits(m.ctx); err != nil || len(l.Access) != 0 {
		t.Errorf("the rules are %v: %v", l.Access, err)
	}
}
