// Package cluster connects a node to its cluster, and is not a stable API. It finds the other nodes, and bootstraps or
// joins the Raft group. It also keeps log time in step with the voters' clocks, and grants the leases of workers.
//
// It wires its subpackages together. Package group runs Raft, with the store as its state machine, and keyread reads
// the keys of Redis clients. Package datadir owns the data directory, repair replaces damaged files, and diskspace
// removes deleted data. Package offline makes a new cluster from a backup, or from the files of one surviving node.
//
// Package cluster decides nothing about sessions (package store does), and never lets a node with an empty disk form a
// cluster beside a live cluster.
package cluster
