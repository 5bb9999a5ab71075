package server

import (
	"context"
	"path/filepath"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// TestOpenTokenOpensOneSession: a node without Authorize lets in only clients with an open
// token, once for each, and a used, expired or foreign token costs the log nothing.
func TestOpenTokenOpensOneSession(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), formerTime)
	defer cancel()
	dir := t.TempDir()
	certs := filepath.Join(dir, "pki")
	rig.Must(t, pki.Init(certs))
	rig.Must(t, pki.Issue(certs, "n1", []string{"127.0.0.1"}))
	n, err := Open(
		ctx,
		Config{
			Name:     "n1",
			Data:     filepath.Join(dir, "n1"),
			PKI:      certs,
			UserAddr: "127.0.0.1:0",
			MgmtAddr: "127.0.0.1:0",
			Expect:   1,
			Profile:  "local",
		},
	)
	rig.Must(t, err)
	defer n.Close()
	operator, err := admin.Dial(ctx, admin.Config{Addrs: []string{n.mgmt.Addr().String()}, PKI: certs})
	rig.Must(t, err)
	defer operator.Close()
	create := func(session string) string {
		t.Helper()
		token, err := operator.CreateOpenToken(ctx, admin.OpenTokenRequest{Session: session})
		rig.Must(t, err)
		if token.Session != session {
			t.Fatalf("the token is for session %q", token.Session)
		}
		return token.Token
	}
	open := func(id, token string) (*baton.Session, error) {
		c, err := baton.Dial(ctx, baton.ClientConfig{Addrs: []string{n.UserAddr()}, PKI: certs, Credentials: baton.Token(token)})
		rig.Must(t, err)
		t.Cleanup(func() { _ = c.Close() })
		return c.Open(ctx, baton.OpenOptions{ID: id})
	}

	cart := create("cart")
	s, err := open("cart", cart)
	rig.Must(t, err)
	closed := create("closed")
	gone, err := open("closed", closed)
	rig.Must(t, err)
	rig.Must(t, gone.Destroy(ctx))
	expired, err := n.keys.Ring().SignOpenToken(pki.OpenToken{Session: "late", ExpiresUS: 1})
	rig.Must(t, err)
	before := n.cluster.Stats().Applied
	for what, c := range map[string]struct {
		id, token string
		want      wire.Code
	}{
		"none":             {"x", "", wire.Code_NOT_AUTHORISED},
		"used":             {"cart", cart, wire.Code_TOKEN_USED},
		"used, and closed": {"closed", closed, wire.Code_TOKEN_USED},
		"expired":          {"late", expired, wire.Code_TOKEN_EXPIRED},
		"another's":        {"y", cart, wire.Code_TOKEN_WRONG_SESSION},
		"forged":           {"cart", cart[:len(cart)-4] + "AAAA", wire.Code_TOKEN_UNKNOWN},
	} {
		if _, err := open(c.id, c.token); wire.CodeOf(err) != c.want {
			t.Errorf("with a token that is %s a client gets: %v", what, err)
		}
	}
	if entries := n.cluster.Stats().Applied - before; entries > 3 { // a tick may be due
		t.Errorf("the refusals made %d log entries", entries)
	}
	c, err := baton.Dial(ctx, baton.ClientConfig{Addrs: []string{n.UserAddr()}, PKI: certs})
	rig.Must(t, err)
	defer c.Close()
	if _, err := c.Resume(ctx, s.ID(), s.Secret()); err != nil {
		t.Errorf("the session cannot be resumed by its secret: %v", err)
	}
}
