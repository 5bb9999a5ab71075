package server_test

import (
	"os"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// TestEmbeddedNode: a Mux is enough, only the program's own clients open sessions, and the
// temporary data is removed.
func TestEmbeddedNode(t *testing.T) {
	t.Parallel()
	ctx := rig.Context(t)
	node, err := server.Open(ctx, server.Config{Mux: handlers.KV()})
	rig.Must(t, err)
	defer node.Close()
	open := func(cfg baton.ClientConfig) error {
		client, err := baton.Dial(ctx, cfg)
		rig.Must(t, err)
		defer client.Close()
		_, err = client.Open(ctx, baton.OpenOptions{})
		return err
	}
	cfg := node.ClientConfig()
	rig.Must(t, open(cfg))
	cfg.Credentials = nil
	wantErrCode(t, "a client of another program", open(cfg), wire.Code_NOT_AUTHORISED)
	rig.Must(t, node.Shutdown(ctx))
	if _, err := os.Stat(cfg.PKI); err == nil {
		t.Errorf("%s remains", cfg.PKI)
	}
}

// TestEmbeddedNodeKeepsData restarts an embedded node, which then has other ports.
func TestEmbeddedNodeKeepsData(t *testing.T) {
	t.Parallel()
	ctx, dir := rig.Context(t), t.TempDir()
	var secret []byte
	for want := int64(1); want <= 2; want++ {
		node, err := server.Open(ctx, server.Config{Data: dir})
		rig.Must(t, err)
		defer node.Close()
		if secret == nil {
			_, secret, err = node.OpenSession(ctx, server.SessionOptions{ID: "s"})
			rig.Must(t, err)
		}
		client, err := baton.Dial(ctx, node.ClientConfig())
		rig.Must(t, err)
		defer client.Close()
		s, err := client.Resume(ctx, "s", secret)
		rig.Must(t, err)
		if n, _, err := s.Incr(ctx, "n", 1); err != nil || n != want {
			t.Fatalf("start %d: the counter is %d, %v", want, n, err)
		}
		rig.Must(t, node.Close())
	}
}
