// Package rpcnet, which is not a stable API, carries the frames of clients over
// QUIC.
//
// Server accepts clients and passes each session stream to a callback.
// Server.Relay forwards a stream to another node. Client and Session are the
// other end: they find a session's owner, follow it from node to node, and make
// each request take effect once. Their decisions are made in core (requests.go,
// route.go), which does no IO.
//
// The server does not interpret session frames; the worker does. Calls between
// nodes are in package peer.
package rpcnet
