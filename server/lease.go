package server

import (
	"cmp"
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/director"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/probe"
	"github.com/baton-cluster/baton/server/incarnation"
)

// readLease returns how long the worker may still serve reads under its lease.
// With ConfirmedReads it returns false; the lease is still renewed, or the
// worker would be fenced.
func (n *Node) readLease(incarnation uint64) (time.Duration, bool) {
	if n.keeper == nil || n.tuning().ConfirmedReads(n.cfg.ConfirmedReads) { // the worker is constructed before the keeper
		return 0, false
	}
	return n.keeper.LeaseLeft(incarnation)
}

// hasLease reports whether the worker holds its lease, with ConfirmedReads too.
func (n *Node) hasLease(incarnation uint64) bool {
	if n.keeper == nil { // the worker is constructed before the keeper
		return false
	}
	_, holds := n.keeper.LeaseLeft(incarnation)
	return holds
}

// onIsolated ends the worker's incarnation when this node's disk hangs or is full,
// or when the node is cut off or far behind. Otherwise its sessions would keep a valid owner whose
// writes may not complete until the fault ends. The leader fences the incarnation when
// its lease expires.
func (n *Node) onIsolated() {
	if n.serves.Load() {
		n.keeper.EndIncarnation()
	}
}

// leaseDuration returns the configured length of a lease, or the default of the profile.
func (c Config) leaseDuration() time.Duration {
	if c.Lease > 0 {
		return c.Lease
	}
	switch cluster.Profile(c.profile()) {
	case cluster.ProfileLAN:
		return leaseLAN
	case cluster.ProfileWAN:
		return leaseWAN
	}
	return lease.TDefault
}

const (
	// leaseLAN is the default lease in the lan profile. The failover of a lost machine takes little longer.
	leaseLAN = 250 * time.Millisecond
	// leaseWAN is the default lease in the wan profile, where elections take three
	// times as long. A lease should outlast an election.
	leaseWAN = 3 * time.Second
)

// addressProbe returns the function that probes other machines, or nil if the profile has none. Between regions a round
// trip takes longer than a probe, and the nodes of the profile local lose their machine together.
func (n *Node) addressProbe() func(context.Context, string) probe.Finding {
	if cluster.Profile(n.cfg.profile()) != cluster.ProfileLAN {
		return nil
	}
	return probe.Prober{Network: n.cfg.Network, Clock: n.cfg.Clock, Self: n.mgmt.Addr().String()}.Probe
}

// workerProbe is addressProbe for the director.
func (n *Node) workerProbe() func(context.Context, *wire.WorkerRow) probe.Finding {
	probeAddress := n.addressProbe()
	if probeAddress == nil {
		return nil
	}
	return func(ctx context.Context, w *wire.WorkerRow) probe.Finding {
		if n.cluster.FoundSilent(w.GetId()) {
			return probe.Silent
		}
		return probeAddress(ctx, w.GetEndpoint().MgmtAddr())
	}
}

// fencing implements director.Fencing.
type fencing struct {
	self    string // this node's id
	cluster *cluster.Cluster
	deaths  *incarnation.Deaths
	locator *incarnation.Locator
	network env.Network
}

func (f fencing) Electorate() lease.Electorate { return f.cluster.FenceElectorate() }

func (f fencing) Ask(ctx context.Context, a lease.Request) (lease.Promise, error) {
	return f.cluster.SendPromiseRequest(ctx, a)
}

func (f fencing) Own(incarnation uint64) lease.Promise {
	return f.cluster.OwnPromise(incarnation)
}

// CheckPort implements director.Fencing.
func (f fencing) CheckPort(ctx context.Context, w *wire.WorkerRow) director.PortFinding {
	if w.GetId() == f.self {
		return director.PortInconclusive
	}
	if f.cluster.FindsLate(w.GetId()) {
		return director.PortLate
	}
	c, err := f.network.Dial(ctx, w.GetEndpoint().MgmtAddr())
	if errors.Is(err, syscall.ECONNREFUSED) {
		return director.PortRefuses
	}
	if err != nil {
		return director.PortInconclusive
	}
	_ = c.Close()
	there, err := f.locator.Locate(ctx, w.GetEndpoint().MgmtAddr(), w.GetId(), roster.CallTimeout)
	if err != nil {
		return director.PortInconclusive
	}
	return judgeResponse(there, w.GetIncarnation())
}

// judgeResponse returns what a response from a worker's port shows about one of its incarnations.
func judgeResponse(there *wire.WhereResp, incarnation uint64) director.PortFinding {
	switch {
	case !there.GetSelf(), there.GetIncarnation() == incarnation:
		return director.PortInconclusive
	case there.GetGivenUp() == incarnation:
		return director.PortGivenUp
	case there.GetRegistering(), there.GetIncarnation() > incarnation, there.GetGivenUp() > incarnation:
		return director.PortInconclusive
	}
	return director.PortRefuses
}

// Ended implements director.Fencing.
func (f fencing) Ended(worker string, incarnation uint64) bool {
	return f.deaths.ProcessHasEnded(worker, incarnation)
}

// profile returns the name of the timing profile.
func (c Config) profile() string { return cmp.Or(c.Profile, string(cluster.ProfileLAN)) }
