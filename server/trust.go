package server

import (
	"context"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/internal/trust"
)

// openTrust constructs the registry of the credentials of operators and machines.
func (n *Node) openTrust(context.Context) error {
	n.stale = n.newStaleness()
	n.trust = trust.New(trust.Config{
		Identity: n.identity, ClusterID: n.record.ClusterID, View: n.cluster.FSM().View, Propose: n.cluster.ProposeWait,
		Roster: n.roster, Cells: n.cells, Clock: n.cfg.Clock, Log: n.cfg.Log,
		HasCaughtUp: n.serves.Load, IsStale: n.stale.isStale, ScanUnapplied: n.cluster.ScanUnapplied, Addr: n.mgmtAddr, Join: n.cfg.Join,
		Install: func(s *wire.Succession) { n.fail(n.keys.Install(s)) },
		CatchUp: func(ctx context.Context) error {
			if err := n.catchUpBriefly(ctx); err != nil {
				return err
			}
			return n.keys.Reload() // the keyring needs the registry, so it is constructed next
		},
	})
	n.trust.RegisterPeerCalls(n.services)
	return nil
}

// fetchLockOuts installs the lock-outs that took place while this node was down.
func (n *Node) fetchLockOuts(ctx context.Context) error {
	dropFormerKeys := func() {
		n.guard.CloseRefused()
		n.members.RefreshKeys()
	}
	n.keys.OnLockOut(dropFormerKeys)
	dropFormerKeys() // openKeyring may have installed a lock-out
	n.trust.FetchLockOuts(ctx)
	return n.Err()
}

// recordMachine records this machine's keys. A failure does not end the start, because the first cell may be down.
func (n *Node) recordMachine(ctx context.Context) error {
	n.trust.RecordSelf(ctx)
	n.spawn(func() { n.trust.Run(n.ctx) })
	return nil
}
