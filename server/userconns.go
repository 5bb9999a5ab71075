package server

// UserConns counts the QUIC connections of clients to a node, since the node was opened.
type UserConns struct {
	// Completed handshakes: with a certificate, with a session ticket, and with 0-RTT.
	Full, Resumed, ZeroRTT uint64
	AddrVerified           uint64 // handshakes, complete or not, whose client address was validated
	Refused                uint64 // connections that a limit refused before their handshake
	Overflown              uint64 // connections that QUIC refused because its accept queue was full
	// The peak number of handshakes that waited for a processor, and its limit.
	WaitingMost, WaitingMax int
	Crowded                 uint64 // sessions that were refused because their connection was full
	Open, Sessions          int    // current connections, and the sessions on them
}

// UserConns returns the node's connection counters.
func (n *Node) UserConns() UserConns { return UserConns(n.server.Stats()) }
