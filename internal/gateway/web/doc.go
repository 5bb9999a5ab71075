// Package web lets browsers use sessions. It accepts WebTransport sessions on
// the node's user port (HTTP/3, beside baton/1 on the same UDP port) and
// WebSockets on the TCP port of the same number. Each bidirectional stream of a
// WebTransport session, and each WebSocket, is one rpcnet stream and carries
// the same frames as a Go client's. This package only moves bytes, and does not
// interpret the frames, which docs/protocol.md describes.
//
// The TCP port also serves the client itself, at /baton.js.
package web
