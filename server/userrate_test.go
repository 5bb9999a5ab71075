package server_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/server"
)

// delayedUsers is a log that reports the warnings about users who are over the rate limit.
type delayedUsers chan string

func (d delayedUsers) Write(line []byte) (int, error) {
	if _, user, ok := strings.Cut(string(line), "its requests are delayed"); ok {
		d <- user
	}
	return len(line), nil
}

// P9: a user's work is limited across its sessions, and other users do not wait for it.
func TestUserRate(t *testing.T) {
	t.Parallel()
	delayed := make(delayedUsers, 16)
	c := startClusterWith(t, func(_ int, cfg *server.Config) {
		cfg.UserRate = 1 // so a user has one burst of 1 MiB
		cfg.Log = slog.New(slog.NewTextHandler(delayed, nil))
		cfg.Authorize = func(ctx context.Context, r server.AuthRequest) (server.Identity, error) {
			if string(r.Credentials) == "backend" {
				return server.Identity{Name: "backend", Permission: baton.PermitInternal}, nil
			}
			return byName(ctx, r)
		}
	})
	ctx, large := testContext(t), make([]byte, 600<<10)
	open := func(user string) *baton.Session {
		s, err := c.clientWith(user, c.user...).Open(ctx, baton.OpenOptions{Node: "n1"})
		must(t, err)
		return s
	}
	put := func(s *baton.Session) error {
		_, err := s.Put(ctx, "k", large)
		return err
	}
	resumer := c.clientWith("resumer", c.user...)
	for user, exceed := range map[string]func(first, second *baton.Session){
		"writer": func(_, second *baton.Session) { _ = put(second) },
		"reader": func(first, _ *baton.Session) {
			for range 4 {
				_, _ = first.Get(ctx, "k")
			}
		},
		"resumer": func(first, _ *baton.Session) {
			for range 4 {
				_, _ = resumer.Resume(ctx, first.ID(), first.Secret())
			}
		},
	} {
		first, second := open(user), open(user)
		must(t, put(first))
		_, err := c.admin().Session(ctx, first.ID()) // it waits until the first node has applied the write
		must(t, err)
		done := make(chan struct{})
		go func() {
			defer close(done)
			exceed(first, second)
		}()
		select {
		case line := <-delayed:
			if !strings.Contains(line, "identity="+user) {
				t.Fatalf("while the %s is over the limit, the log has %s", user, line)
			}
		case <-done:
			t.Fatalf("the %s was not delayed", user)
		}
	}
	must(t, put(open("ada")))
	for _, exempt := range []*baton.Session{open("backend"), open("")} {
		must(t, put(exempt))
		must(t, put(exempt))
	}
}
