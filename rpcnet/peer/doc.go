// Package peer is the management port: TLS over TCP, for nodes and operators. The package is not a stable API.
//
// Mgmt accepts connections and dispatches them by protocol: raft, gossip,
// calls, enrolment. A Method declares a call between nodes, and Peers carries
// such calls, multiplexed over a few connections.
package peer
