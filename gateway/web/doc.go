// Package web is a node's web port: the TCP port with the number of the user port. It serves WebSockets, the
// JavaScript client at /baton.js, and the handlers that the node adds, over HTTP/1.1 or, with TLS, HTTP/2. The package
// is not a stable API.
//
// A WebSocket carries many rpcnet streams as channels; see channels.go. Streams have the same frames as a Go
// client's. This package only moves bytes, and does not interpret the frames, which sdk/CLIENT-PROTOCOL.md describes.
package web
