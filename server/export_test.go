package server

import (
	"context"

	"github.com/baton-cluster/baton/admin"
)

// Standbys counts the clients that stand by at this node.
func (n *Node) Standbys() int { return n.worker.Standbys() }

// Seal returns the newest key that connection states are sealed with, and its generation.
func (n *Node) Seal() (generation uint64, key []byte) { return n.keys.ring.Load().Seal() }

// LagMax is how many entries a healthy node may be behind.
const LagMax = lagMax

// Barrier commits an entry.
func (n *Node) Barrier(ctx context.Context) error { return n.cluster.Barrier(ctx) }

// LocalStatus returns the cluster's status as this node computes it.
func (n *Node) LocalStatus(ctx context.Context) admin.Status { return n.status(ctx) }
