package server

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/pki"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// openSole starts a cluster of one node, and a client of it.
func openSole(t *testing.T, mux *handlers.Mux, edits ...func(*Config)) (*Node, *baton.Client) {
	t.Helper()
	dir := t.TempDir()
	ca := filepath.Join(dir, "pki")
	check(t, pki.Init(ca))
	check(t, pki.Issue(ca, "n1", []string{"127.0.0.1"}))
	cfg := Config{
		Name:      "n1",
		Data:      filepath.Join(dir, "n1"),
		PKI:       ca,
		UserAddr:  "127.0.0.1:0",
		MgmtAddr:  "127.0.0.1:0",
		Expect:    1,
		Profile:   "local",
		Mux:       mux,
		Authorize: Anyone,
	}
	for _, edit := range edits {
		edit(&cfg)
	}
	n, err := Open(t.Context(), cfg)
	check(t, err)
	t.Cleanup(func() { _ = n.Close() })
	c, err := baton.Dial(t.Context(), baton.ClientConfig{Addrs: []string{n.userAddr}, PKI: ca})
	check(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return n, c
}

// TestOwnedIsACount: a shutdown waits for as long as the number falls.
func TestOwnedIsACount(t *testing.T) {
	t.Parallel()
	n, c := openSole(t, handlers.KV())
	for i := range 3 {
		_, err := c.Open(t.Context(), baton.OpenOptions{ID: fmt.Sprint("s", i)})
		check(t, err)
	}
	if got := n.departure.CountOwned(); got != 3 {
		t.Errorf("%d sessions, want 3", got)
	}
}

// TestShutdownLeavesHandlersBehind that ignore their contexts, or that wait for the
// node's end themselves.
func TestShutdownLeavesHandlersBehind(t *testing.T) {
	t.Parallel()
	mux := handlers.KV()
	running, release, closed := make(chan struct{}, 3), make(chan struct{}), make(chan error, 1)
	defer close(release)
	var n *Node
	hang := func() {
		running <- struct{}{}
		<-release
	}
	mux.Handle("hang", func(*handlers.Tx, []byte) ([]byte, error) { hang(); return nil, nil })
	mux.HandleRead("hang.read", func(*handlers.View, []byte) ([]byte, error) { hang(); return nil, nil })
	mux.Handle("close", func(*handlers.Tx, []byte) ([]byte, error) {
		running <- struct{}{}
		err := n.Close()
		closed <- err
		return nil, err
	})
	var c *baton.Client
	n, c = openSole(t, mux)
	ask := func(id string, f func(*baton.Session)) {
		s, err := c.Open(t.Context(), baton.OpenOptions{ID: id})
		check(t, err)
		go f(s)
		<-running
	}
	ask("a", func(s *baton.Session) { _, _ = s.Call(t.Context(), "hang", nil) })
	ask("b", func(s *baton.Session) { _, _ = s.Query(t.Context(), "hang.read", nil) })
	ask("c", func(s *baton.Session) { _, _ = s.Call(t.Context(), "close", nil) })
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := n.Shutdown(ctx); err != nil && !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	check(t, <-closed)
}
