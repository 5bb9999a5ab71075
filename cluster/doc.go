// Package cluster connects a node to its cluster, and is not a stable API. It finds the
// other nodes, bootstraps or joins the Raft group, and recovers a cluster offline. Package
// datadir owns the data directory.
// Package group runs Raft; this package gives it the store as its state
// machine, and keeps the voter's side of the workers' leases.
//
// It decides nothing about sessions (package store does), and never lets a node with an
// empty disk form a cluster beside a live cluster.
package cluster
