package server

import (
	"context"
	"fmt"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/server/internal/monitor"
)

// Standbys counts the clients that stand by at this node.
func (n *Node) Standbys() int { return n.worker.Standbys() }

// Connections lists this node's connections, oldest first.
func (n *Node) Connections() []admin.ConnectionInfo { return n.operator.Connections() }

// UserConns returns the counters of the user port's connections.
func (n *Node) UserConns() rpcnet.ServerStats { return n.server.Stats() }

// HTTPConnsMax bounds the connections of the HTTP port.
const HTTPConnsMax = monitor.ConnsMax

// Barrier commits an entry, and waits until this node has applied it.
func (n *Node) Barrier(ctx context.Context) error { return n.cluster.Barrier(ctx) }

// LocalStatus returns the cluster's status as this node computes it.
func (n *Node) LocalStatus(ctx context.Context) admin.Status { return n.operator.Status(ctx) }

// OpenIdle opens sessions that no client is attached to. Each batch has its own deadline, because
// thousands take half a minute under the race detector.
func (n *Node) OpenIdle(ctx context.Context, sessions int) error {
	const batch = 250
	for first := 0; first < sessions; first += batch {
		var cmds []*wire.Command
		for i := first; i < min(first+batch, sessions); i++ {
			cmds = append(cmds, &wire.Command{Kind: &wire.Command_Open{Open: &wire.OpenSession{
				Session: fmt.Sprint("idle-", i), Nonce: make([]byte, wire.IDBytes), SecretHash: make([]byte, 32), TtlUs: 3600e6,
				Owner: &wire.Owner{Worker: n.id, Incarnation: n.worker.Incarnation()}, DeadlineUs: n.cluster.LogTimeUS() + 30e6,
			}}})
		}
		results, err := n.cluster.ProposeWait(ctx, cmds...)
		if err != nil {
			return err
		}
		for i, r := range results {
			if r.Code != wire.Code_OK {
				return fmt.Errorf("opening session %d: %v", first+i, r.Code)
			}
		}
	}
	return nil
}

// Find returns the location that this node's next call of a session would use, or nil.
func (n *Node) Find(ctx context.Context, session string) *wire.Location {
	loc, _ := n.worker.Router().Find(ctx, session)
	return loc
}

// ForceCellDown makes a cell look down to this node.
func (n *Node) ForceCellDown(cell uint32) (undo func()) { return n.cells.Health().ForceDown(cell) }
