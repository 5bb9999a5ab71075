// Package client is the client's end of a session. Client and Session find a
// session's owner, follow it from node to node, and make each request take
// effect once. Their decisions are made in sessionMachine, which does no IO;
// DESIGN.md has its state table.
//
// Package baton wraps this package; package rpcnet carries its frames.
package client
