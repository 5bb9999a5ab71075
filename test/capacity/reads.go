package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backend"
)

// With -readers, one user sends many reads of a large value at once, while another user goes on with small requests.
const (
	largeValueBytes = 700 << 10
	// largeLogins belong to one user, so that the list of that user's logins is large too.
	largeLogins = 8
	// readTime is how long a flood lasts at most. otherUserTime is how long a request of the other user may take.
	readTime      = 4 * time.Second
	otherUserTime = 10 * time.Second
)

type readFlood struct {
	*trial
	token, otherToken string
	redisAddrs        []string
}

// A route prepares a flood at a node. Its read returns the size of the value that has arrived. What it opens ends with ctx.
type route struct {
	name    string
	prepare func(ctx context.Context, node int) (read func(ctx context.Context, i int) (int, error), _ error)
}

func (t *readFlood) steps() []step {
	steps := []step{{"start three nodes", t.start}, {"store large values", t.fill}, {"try each route", t.tryRoutes}}
	for _, r := range t.allRoutes() {
		if regexp.MustCompile(t.routes).MatchString(r.name) {
			steps = append(steps, step{r.name, func(ctx context.Context) error { return t.floodEachNode(ctx, r) }})
		}
	}
	return steps
}

func (t *readFlood) start(ctx context.Context) (err error) {
	if err := t.prepare("reads"); err != nil {
		return err
	}
	t.nodes.EnableWeb()
	t.nodes.KeepPlacement()
	if t.redisAddrs, err = t.nodes.EnableRedis(); err != nil {
		return err
	}
	if err := t.startNodes(ctx); err != nil {
		return err
	}
	return t.nodes.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		if t.token, _, err = a.CreateAPIToken(ctx, admin.APITokenRequest{Name: "flood"}); err == nil {
			t.otherToken, _, err = a.CreateAPIToken(ctx, admin.APITokenRequest{Name: "other"})
		}
		return err
	})
}

// tryRoutes shows that the floods will read large values. It runs before them, because a node may reset the streams of a user
// whose earlier replies are still unread, and the routes do not attach again.
func (t *readFlood) tryRoutes(ctx context.Context) error {
	defer func(readers int) { t.readers = readers }(t.readers)
	t.readers = attachments // so a WebSocket sends one query, and not its share of a flood
	for _, r := range t.allRoutes() {
		for node, n := range t.nodes.Nodes {
			if err := readOnce(ctx, r, node); err != nil {
				return fmt.Errorf("%s at %s: %w", r.name, n.Name, err)
			}
		}
	}
	return nil
}

func (t *readFlood) floodEachNode(ctx context.Context, r route) error {
	for node, n := range t.nodes.Nodes {
		served, err := t.floodNode(ctx, r, node)
		if err != nil {
			return fmt.Errorf("at %s: %w", n.Name, err)
		}
		logf("at %s, %d reads were served. %s", n.Name, served, t.watch.summary())
		for _, n := range t.nodes.Nodes {
			if n.Process.Ended() {
				return fmt.Errorf("%s has ended: %s", n.Name, n.ExitReason())
			}
		}
	}
	return nil
}

// floodNode fails if a request of the other user does. The large reads may be refused, or time out.
func (t *readFlood) floodNode(ctx context.Context, r route, node int) (int64, error) {
	connected, disconnect := context.WithCancel(ctx)
	defer disconnect()
	read, err := r.prepare(connected, node)
	if err != nil {
		return 0, err
	}
	flood, end := context.WithTimeout(connected, readTime)
	defer end()
	var other errgroup.Group
	other.Go(func() error { return t.actAsOtherUser(ctx, node, flood.Done()) })
	var served atomic.Int64
	var readers sync.WaitGroup
	for i := range t.readers {
		readers.Go(func() {
			if size, err := read(flood, i); err == nil && size >= largeValueBytes {
				served.Add(1)
			}
		})
	}
	readers.Wait()
	end()
	if err := other.Wait(); err != nil {
		return 0, fmt.Errorf("the other user was not served: %w", err)
	}
	return served.Load(), nil
}

// readOnce fails unless the route returns the large value.
func readOnce(ctx context.Context, r route, node int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	read, err := r.prepare(ctx, node)
	if err != nil {
		return err
	}
	size, err := read(ctx, 0)
	if err == nil && size < largeValueBytes {
		err = fmt.Errorf("a read has returned only %d bytes", size)
	}
	return err
}

// actAsOtherUser saves and loads small logins at a node, at least once.
func (t *readFlood) actAsOtherUser(ctx context.Context, node int, done <-chan struct{}) error {
	client, err := backend.New(backend.Config{Nodes: t.nodes.WebURLs()[node : node+1], Token: t.otherToken})
	if err != nil {
		return err
	}
	defer client.Close()
	site, err := client.Logins("other")
	for err == nil {
		err = visit(ctx, site)
		select {
		case <-done:
			return err
		case <-time.After(50 * time.Millisecond):
		}
	}
	return err
}

func visit(ctx context.Context, site *backend.Logins) error {
	ctx, cancel := context.WithTimeout(ctx, otherUserTime)
	defer cancel()
	cookie, value := login(int(time.Now().UnixNano()))
	if _, _, err := site.Save(ctx, backend.Save{NewCookie: cookie, User: "bob", Value: value, TTL: time.Minute}); err != nil {
		return err
	}
	got, err := site.Load(ctx, cookie)
	if err == nil && got == nil {
		return errors.New("a login that was just saved is missing")
	}
	return err
}
