// Package cluster connects a node to its cluster, and is not a stable API. It finds the
// other nodes, bootstraps or joins the Raft group, and keeps log time and the voter's side of the workers' leases.
//
// It also connects its subpackages. Package group runs Raft, with the store as its state machine. Package datadir owns
// the data directory, repair replaces damaged files, and diskspace removes deleted data. Package offline makes a new
// cluster from a survivor or a backup.
//
// It decides nothing about sessions (package store does), and never lets a node with an
// empty disk form a cluster beside a live cluster.
package cluster
