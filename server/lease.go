package server

import (
	"cmp"
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/incarnation"
	"github.com/baton-cluster/baton/internal/lease"
	"github.com/baton-cluster/baton/internal/roster"
	"github.com/baton-cluster/baton/internal/wire"
)

// readLease returns how long reads may be answered under the lease: never, where each
// is to be confirmed. The lease itself is renewed there, too, or the worker is fenced.
func (n *Node) readLease(incarnation uint64) (time.Duration, bool) {
	if n.cfg.ConfirmedReads || n.keeper == nil { // the worker is constructed first
		return 0, false
	}
	return n.keeper.LeaseLeft(incarnation)
}

// isolated ends the incarnation of a worker whose server is silent, because its disk
// hangs: what its sessions write may not come back before the disk does, and their
// owner would be valid all the while. The leader hears from this node that the
// incarnation is over, and fences it as soon as its promises have run out.
func (n *Node) isolated() {
	if n.serves.Load() {
		n.keeper.EndIncarnation()
	}
}

// askedLease is how long leases shall last by the node's configuration; 0: as
// its profile says.
func (c Config) askedLease() time.Duration {
	if c.Lease > 0 {
		return c.Lease
	}
	if c.Profile == string(cluster.ProfileWAN) {
		return leaseWAN
	}
	return lease.TDefault
}

// leaseWAN is for nodes far apart: elections there take three times as long, and
// leases shall ride through them.
const leaseWAN = 3 * time.Second

// fencing is what the director needs to fence a worker.
type fencing struct {
	self    string // this node's id
	cluster *cluster.Cluster
	deaths  *incarnation.Deaths
	locator *incarnation.Locator
	network env.Network
}

func (f fencing) Electorate() lease.Electorate { return f.cluster.Electorate() }

func (f fencing) Ask(ctx context.Context, a lease.Request) (lease.Promise, error) {
	return f.cluster.AskPromise(ctx, a)
}

func (f fencing) Own(incarnation uint64) lease.Promise {
	return f.cluster.OwnPromise(incarnation)
}

// Refused reports whether the worker's management port refuses connections (its
// machine is there, and the process is not), or the process there says itself that
// the incarnation is over.
func (f fencing) Refused(ctx context.Context, w *wire.WorkerRow) bool {
	if w.GetId() == f.self {
		return false
	}
	c, err := f.network.Dial(ctx, mgmtAddr(w))
	if err != nil {
		return errors.Is(err, syscall.ECONNREFUSED)
	}
	_ = c.Close()
	there, err := f.locator.Locate(ctx, mgmtAddr(w), w.GetId(), roster.CallTimeout)
	return err == nil && there.GetSelf() && there.GetIncarnation() != w.GetIncarnation()
}

// Ended implements director.Fencing.
func (f fencing) Ended(worker string, incarnation uint64) bool {
	return f.deaths.Ended(worker, incarnation)
}

// profile returns the name of the timing profile.
func (c Config) profile() string { return cmp.Or(c.Profile, string(cluster.ProfileLAN)) }
