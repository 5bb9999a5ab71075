package server

import (
	"errors"
	"strings"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
)

// TestPushesBeforeALeaveComeOnce: a program that has received pushes leaves its session. The
// next one does not get them again.
func TestPushesBeforeALeaveComeOnce(t *testing.T) {
	t.Parallel()
	mux := handlers.NewMux()
	mux.Handle("push two", func(tx *handlers.Tx, round []byte) ([]byte, error) {
		return nil, errors.Join(tx.Push(append(round, " first"...)), tx.Push(append(round, " second"...)))
	})
	n, c := openSole(t, mux)
	s, err := c.Open(t.Context(), baton.OpenOptions{})
	check(t, err)
	for i, round := range []string{"a", "b", "c", "d", "e", "f"} {
		received := make(chan string, 8)
		s.OnPush(func(p baton.Push) { received <- string(p.Payload) })
		_, err = s.Call(t.Context(), "push two", []byte(round))
		check(t, err)
		// A push counts as received when its function has returned. On a slow machine that of
		// the last one may not have, so it may come again.
		for got := ""; got != round+" second"; {
			if got = <-received; strings.HasSuffix(got, " first") && got != round+" first" {
				t.Fatalf("%q came again", got)
			}
		}
		if i%2 == 0 {
			check(t, s.Detach(t.Context()))
		} else {
			check(t, c.Close())
			c, err = baton.Dial(t.Context(), baton.ClientConfig{Addrs: []string{n.userAddr}, PKI: n.cfg.PKI})
			check(t, err)
			t.Cleanup(func() { _ = c.Close() })
		}
		s, err = c.Resume(t.Context(), s.ID(), s.Secret())
		check(t, err)
	}
}
