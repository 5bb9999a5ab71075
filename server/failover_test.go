package server_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// retryUntilFinal asks until the answer is final: a retryable error only means that the cluster
// cannot answer at the moment, as in an election.
func retryUntilFinal(ctx context.Context, ask func() error) error {
	for {
		err := ask()
		if !baton.CodeOf(err).Retryable() || ctx.Err() != nil {
			return err
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// ownerIndex is which of the cluster's nodes owns the session now; its clients may
// not have heard of it yet.
func (c *testCluster) ownerIndex(s *baton.Session) int {
	c.t.Helper()
	owner := c.lastChange(s.ID()).Owner
	for i := range c.Nodes {
		if c.Name(i) == owner {
			return i
		}
	}
	c.t.Fatalf("unknown owner %q", owner)
	return -1
}

// lastChange is how the session came to its owner.
func (c *testCluster) lastChange(id string) admin.OwnerChange {
	c.t.Helper()
	e := c.explain(id)
	return e.Changes[len(e.Changes)-1]
}

func (c *testCluster) explain(id string) (e admin.Explanation) {
	c.t.Helper()
	ctx, a := rig.Context(c.t), c.Admin()
	rig.Must(c.t, retryUntilFinal(ctx, func() (err error) {
		e, err = a.Explain(ctx, id)
		return err
	}))
	return e
}

// verify asks until the verdict is on all nodes but those that are down, or bad: one that
// is slow to answer is left out of it.
func (c *testCluster) verify(ctx context.Context, down ...string) (v admin.Verdict) {
	c.t.Helper()
	a := c.Admin()
	rig.Eventually(c.t, "a verdict on all nodes", func() bool {
		rig.Must(c.t, retryUntilFinal(ctx, func() (err error) {
			v, err = a.Verify(ctx)
			return err
		}))
		return !v.OK || !slices.ContainsFunc(v.Unreachable, func(name string) bool { return !slices.Contains(down, name) })
	})
	return v
}

func (c *testCluster) other(i int) int { return (i + 1) % len(c.Nodes) }

func TestOwnerStopsAndSessionGoesOn(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	s, err := c.Client().Open(ctx, baton.OpenOptions{ID: "bob"})
	rig.Must(t, err)
	for range 5 {
		_, _, err := s.Incr(ctx, "n", 1)
		rig.Must(t, err)
	}
	before := s.Epoch()
	owner := c.ownerIndex(s)
	rig.Must(t, c.Nodes[owner].Close())
	sum, r, err := s.Incr(ctx, "n", 1)
	rig.Must(t, err)
	if sum != 6 || r.Epoch <= before || r.Node == c.Name(owner) {
		t.Fatalf("after the owner stopped: %d, epoch %d (was %d), on %s", sum, r.Epoch, before, r.Node)
	}
	rig.Must(t, c.Open(owner))
	e := c.explain("bob")
	if len(e.Changes) < 2 || e.Changes[0].From != "" || e.Changes[1].From != c.Name(owner) {
		t.Fatalf("history: %+v", e.Changes)
	}
}

func TestShutdownDrainsWhileClientsCall(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	client := c.Client()
	const sessions, calls = 8, 50
	var wg sync.WaitGroup
	fail := make(chan error, sessions)
	for i := range sessions {
		s, err := client.Open(ctx, baton.OpenOptions{ID: fmt.Sprint("s", i)})
		rig.Must(t, err)
		wg.Go(func() {
			for n := 1; n <= calls; n++ {
				sum, _, err := s.Incr(ctx, "n", 1)
				if err == nil && sum != int64(n) {
					err = fmt.Errorf("%s: %d after %d calls", s.ID(), sum, n)
				}
				if err != nil {
					fail <- err
					return
				}
			}
		})
	}
	rig.Must(t, c.Nodes[0].Shutdown(ctx))
	wg.Wait()
	close(fail)
	rig.Must(t, <-fail)
	rig.Must(t, c.Open(0))
	if v := c.verify(ctx); !v.OK {
		t.Fatalf("verify: %+v", v)
	}
}

func TestAllNodesRestartWithTheirState(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	first := c.Client()
	s, err := first.Open(ctx, baton.OpenOptions{ID: "carol"})
	rig.Must(t, err)
	_, err = s.Put(ctx, "k", []byte("v"))
	rig.Must(t, err)
	rig.Must(t, first.Close()) // or it would attach again, and displace the second
	for i := range c.Nodes {
		rig.Must(t, c.Nodes[i].Close())
	}
	errs := make(chan error, len(c.Nodes))
	for i := range c.Nodes {
		go func() { errs <- c.Open(i) }()
	}
	for range c.Nodes {
		rig.Must(t, <-errs)
	}
	again, err := c.Client().Resume(ctx, "carol", s.Secret())
	rig.Must(t, err)
	v, err := again.Get(ctx, "k")
	rig.Must(t, err)
	if string(v.Value) != "v" {
		t.Fatalf("read %q", v.Value)
	}
}

func TestRefusalsAreTyped(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	client := c.Client()
	s, err := client.Open(ctx, baton.OpenOptions{ID: "dave"})
	rig.Must(t, err)
	for name, tc := range map[string]struct {
		do   func() error
		want error
	}{
		"unknown session": {func() error { _, err := client.Resume(ctx, "nobody", s.Secret()); return err }, baton.ErrUnknownSession},
		"wrong secret":    {func() error { _, err := client.Resume(ctx, "dave", make([]byte, 32)); return err }, baton.ErrBadSecret},
		"taken id":        {func() error { _, err := client.Open(ctx, baton.OpenOptions{ID: "dave"}); return err }, baton.ErrSessionExists},
		"large value":     {func() error { _, err := s.Put(ctx, "k", make([]byte, 1<<20)); return err }, nil},
		"closed": {func() error {
			o, err := client.Open(ctx, baton.OpenOptions{ID: "erin"})
			rig.Must(t, err)
			rig.Must(t, o.Destroy(ctx))
			_, err = client.Resume(ctx, "erin", o.Secret())
			return err
		}, baton.ErrSessionClosed},
	} {
		t.Run(name, func(t *testing.T) {
			err := tc.do()
			if err == nil || tc.want != nil && !errors.Is(err, tc.want) {
				t.Fatalf("got %v, want %v", err, tc.want)
			}
		})
	}
	_, _, err = s.Incr(ctx, "n", 1)
	rig.Must(t, err)
}
