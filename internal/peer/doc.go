// Package peer is the management port: TLS over TCP, for nodes and operators.
//
// Mgmt accepts connections and distributes them by protocol: raft, gossip, calls, joins.
// Peers carries calls between nodes, and from an operator to a node, many at once over
// one connection.
package peer
