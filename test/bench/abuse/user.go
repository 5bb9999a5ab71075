package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/bench/harness"
)

// abuse is a way in which one user with credentials tries to slow the others down.
type abuse struct {
	sessions, parallel int // requests at once on each session
	request            func(ctx context.Context, c *baton.Client, s *baton.Session) error
}

var large = make([]byte, 1000<<10)

var abuses = map[string]abuse{
	"small-writes": {30, 32, func(ctx context.Context, _ *baton.Client, s *baton.Session) error {
		_, err := s.Put(ctx, "small", nil)
		return err
	}},
	"large-writes": {6, 2, func(ctx context.Context, _ *baton.Client, s *baton.Session) error {
		_, err := s.Put(ctx, "large", large)
		return err
	}},
	"large-reads": {6, 2, func(ctx context.Context, _ *baton.Client, s *baton.Session) error {
		_, err := s.Get(ctx, "large")
		return err
	}},
	"attachments": {6, 4, func(ctx context.Context, c *baton.Client, s *baton.Session) error {
		again, err := c.Resume(ctx, s.ID(), s.Secret())
		if err != nil {
			return err
		}
		return again.Detach(ctx)
	}},
	"opens": {1, 32, func(ctx context.Context, c *baton.Client, _ *baton.Session) error {
		s, err := c.Open(ctx, baton.OpenOptions{})
		if err != nil {
			return err
		}
		return s.Destroy(ctx)
	}},
}

// beUser sends the requests of an abuse as fast as the nodes take them, until standard input
// ends, and prints how many were answered.
func beUser(ctx context.Context) error {
	a, ok := abuses[*user]
	if !ok {
		return fmt.Errorf("unknown abuse %q", *user)
	}
	operator, err := admin.Dial(ctx, admin.Config{Addrs: strings.Split(*mgmt, ","), PKI: *certs})
	if err != nil {
		return err
	}
	client, err := baton.Dial(
		ctx,
		baton.ClientConfig{Addrs: strings.Split(*attack, ","), PKI: *certs, Credentials: openTokens(operator, "mallory")},
	)
	if err != nil {
		return err
	}
	sessions := make([]*baton.Session, a.sessions)
	for i := range sessions {
		if sessions[i], err = client.Open(ctx, baton.OpenOptions{Node: fmt.Sprintf("n%d", i%3+1), Shared: true}); err != nil {
			return err
		}
		if i < 6 {
			if _, err := sessions[i].Put(ctx, "large", large); err != nil {
				return err
			}
		}
	}
	defer client.Close()
	return runUntilInputEnds(ctx, harness.Load{Clients: a.sessions * a.parallel, Do: func(ctx context.Context, i int) error {
		return a.request(ctx, client, sessions[i%a.sessions])
	}})
}

// openTokens returns credentials that the back end makes for each session of a user.
func openTokens(a *admin.Client, identity string) func(context.Context, string) ([]byte, error) {
	return func(ctx context.Context, session string) ([]byte, error) {
		t, err := a.CreateOpenToken(ctx, admin.OpenTokenRequest{Session: session, Identity: identity})
		return []byte(t.Token), err
	}
}
