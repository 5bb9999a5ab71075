package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/bench/harness"
)

const (
	// idleTTL is the TTL of the idle clients' sessions.
	idleTTL = time.Minute
	// idleAtOnce is the number of idle clients that are opened or checked at the same time.
	idleAtOnce = 32
	// idleCheckTime bounds the check of all idle clients after a run.
	idleCheckTime = 2 * time.Minute
)

// idleClients are attached to sessions of all nodes, and make no call during a run.
type idleClients struct {
	clients  []*baton.Client
	sessions []*baton.Session
	// attached counts the attachments that the clients have made, and failedOver those of them in a new epoch.
	attached, failedOver atomic.Int64
}

// idlePlan says which idle clients to open.
type idlePlan struct {
	Sessions, Sockets int
	PKI               string
	Names, Addrs      []string // of the nodes
}

func (c *idleClients) open(ctx context.Context, plan idlePlan) error {
	c.clients = make([]*baton.Client, min(plan.Sockets, plan.Sessions))
	c.sessions = make([]*baton.Session, plan.Sessions)
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(idleAtOnce)
	for i := range c.clients {
		group.Go(func() error { return c.openClient(ctx, plan, i) })
	}
	return group.Wait()
}

// openClient dials the client with an index, and opens its share of the sessions at one node.
func (c *idleClients) openClient(ctx context.Context, plan idlePlan, index int) (err error) {
	node := index % len(plan.Addrs)
	c.clients[index], err = baton.Dial(ctx, baton.ClientConfig{
		Addrs: []string{plan.Addrs[node]}, PKI: plan.PKI, RequestTimeout: idleTTL,
		OnAttempt: func(a baton.Attempt) {
			if a.Err == nil {
				c.attached.Add(1)
			}
		},
	})
	if err != nil {
		return err
	}
	for i := index; i < len(c.sessions); i += len(c.clients) {
		c.sessions[i], err = c.clients[index].Open(
			ctx,
			baton.OpenOptions{ID: fmt.Sprintf("idle-%06d", i), TTL: idleTTL, Node: plan.Names[node]},
		)
		if err != nil {
			return err
		}
		c.sessions[i].OnMove(func(move baton.Move) {
			if !move.Planned {
				c.failedOver.Add(1)
			}
		})
	}
	return nil
}

// resetCounts forgets the attachments so far.
func (c *idleClients) resetCounts() {
	c.attached.Store(0)
	c.failedOver.Store(0)
}

// figures returns what has happened to the clients since resetCounts. It queries each session, because a client that is
// not attached may not know yet that its session has expired.
func (c *idleClients) figures(ctx context.Context) harness.Figures {
	failedOver := c.failedOver.Load()
	sentAway := c.attached.Load() - failedOver
	ctx, cancel := context.WithTimeout(ctx, idleCheckTime)
	defer cancel()
	var expired, failed atomic.Int64
	var group errgroup.Group
	group.SetLimit(idleAtOnce)
	for _, session := range c.sessions {
		group.Go(func() error {
			if _, err := session.Get(ctx, "k"); errors.Is(err, baton.ErrSessionExpired) {
				expired.Add(1)
			} else if err != nil {
				failed.Add(1)
			}
			return nil
		})
	}
	_ = group.Wait() // the failures are counted
	return harness.Figures{
		{Name: "idle_expired", Value: float64(expired.Load())},
		{Name: "idle_not_served", Value: float64(failed.Load())},
		{Name: "idle_sent_away", Value: float64(sentAway)},
		{Name: "idle_failed_over", Value: float64(failedOver)},
	}
}
