// Package rpcnet, which is not a stable API, carries the frames of clients over
// QUIC.
//
// Server accepts clients and passes each session stream to a callback.
// Server.Relay forwards a stream to another node. ConnPool holds the dialled
// connections of a relay or of a client (package internal/client).
//
// The server does not interpret session frames; the worker does. Calls between
// nodes are in package peer.
package rpcnet
