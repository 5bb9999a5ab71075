// Package reachability keeps this node connected to the other nodes of its cell, and finds out to which of them it cannot
// connect.
//
// Most firewalls block only new connections. A node behind such a rule still takes part in the log, so it keeps its
// sessions. Requests reach those sessions only if the connections for them were opened before.
//
// A broken link costs no node its sessions: package contact decides that. It is reported to the operator, and calls
// to sessions take a detour around it.
package reachability

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/env"
)

const (
	// checkEvery is the pause between checks, and their timeout. A check of open connections sends nothing.
	checkEvery = time.Second
	// retryEvery replaces that pause after a failure, so that a node that has restarted is soon known to be reachable.
	retryEvery = 200 * time.Millisecond
	// brokenAfter is for how long the checks of a link must fail. It outlasts a short stall of either node.
	brokenAfter = 1500 * time.Millisecond
)

// Config holds the dependencies of a Keeper. All fields are required.
type Config struct {
	Self    string // this node's id
	Servers func() []cluster.Server
	// Connect opens the missing connections to the management port at addr (host:port).
	Connect func(ctx context.Context, addr string) error
	Clock   env.Clock
	Log     *slog.Logger
}

// Keeper keeps the connections open. It is safe for concurrent use.
type Keeper struct {
	cfg Config

	mu      sync.Mutex
	failing map[string]failure // by node id
}

// failure describes the checks of one link that have failed in a row.
type failure struct {
	since    time.Duration // the start of the first
	isBroken bool          // they have lasted for brokenAfter
}

// NewKeeper returns a Keeper. Run must follow.
func NewKeeper(cfg Config) *Keeper { return &Keeper{cfg: cfg} }

// Run checks all links until ctx ends.
func (k *Keeper) Run(ctx context.Context) {
	for {
		pause := checkEvery
		if !k.checkAll(ctx) {
			pause = retryEvery
		}
		if env.Sleep(ctx, k.cfg.Clock, pause) != nil {
			return
		}
	}
}

// checkAll checks the links concurrently, and reports whether all work.
func (k *Keeper) checkAll(ctx context.Context) bool {
	began := k.cfg.Clock.Now()
	checking, cancel := context.WithTimeout(ctx, checkEvery)
	defer cancel()
	servers := slices.DeleteFunc(k.cfg.Servers(), func(s cluster.Server) bool { return s.ID == k.cfg.Self })
	errs := make([]error, len(servers))
	var checks sync.WaitGroup
	for i, s := range servers {
		checks.Go(func() { errs[i] = k.cfg.Connect(checking, s.Addr) })
	}
	checks.Wait()

	k.mu.Lock()
	defer k.mu.Unlock()
	failing := map[string]failure{}
	for i, s := range servers {
		if errs[i] == nil || ctx.Err() != nil {
			continue
		}
		f, hasFailed := k.failing[s.ID]
		if !hasFailed {
			f.since = began
		} else if !f.isBroken && k.cfg.Clock.Now()-f.since >= brokenAfter {
			f.isBroken = true
			k.cfg.Log.Info("this node cannot connect to another node's management port", "other", s.ID, "addr", s.Addr, "err", errs[i])
		}
		failing[s.ID] = f
	}
	k.failing = failing
	return len(failing) == 0
}

// Broken returns the ids of the nodes to whose management ports this node cannot connect, sorted. They may be down.
func (k *Keeper) Broken() (ids []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for id, f := range k.failing {
		if f.isBroken {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// IsBroken reports whether Broken lists the node with the given id.
func (k *Keeper) IsBroken(id string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.failing[id].isBroken
}
