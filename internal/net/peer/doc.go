// Package peer is the management port: TLS over TCP, for nodes and operators.
//
// Mgmt accepts connections and dispatches them by protocol: raft, gossip,
// calls, enrolment. Peers carries calls between nodes, and from an operator to
// a node, multiplexed over one connection.
package peer
