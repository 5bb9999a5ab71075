package rpcnet

// The protocols that a TLS handshake may negotiate (RFC 7301). Several
// protocols share each port, and ALPN selects among them. The final number
// rises with an incompatible change, so that an older peer is refused in the
// handshake.
const (
	// ALPNRaft carries hashicorp/raft's own transport.
	ALPNRaft = "baton-raft/1"
	// ALPNGossip carries memberlist's streams (its packets go by UDP).
	ALPNGossip = "baton-gossip/1"
	// ALPNPeer carries node-to-node calls (wire.PeerFrame).
	ALPNPeer = "baton-peer/1"
	// ALPNAdmin carries the admin API: HTTP and JSON.
	ALPNAdmin = "http/1.1"
	// ALPNEnrol carries one request of a node that has no certificate yet.
	ALPNEnrol = "baton-enrol/1"
	// ALPNUser carries clients' sessions, over QUIC.
	ALPNUser = "baton/1"
	// ALPNRelay carries sessions that a node relays to their owner: over QUIC, or as channels on the management port.
	ALPNRelay = "baton-relay/1"
)
