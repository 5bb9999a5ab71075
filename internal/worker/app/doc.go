// Package app runs handlers in apps: the user's own processes, which connect to each node by WebSocket.
// docs/reference/app-protocol.md describes the messages.
//
// An app is a function from state and input to changes. The session's owner applies the changes to an
// ordinary transaction and commits it, so the log does not know about apps, and a run may be repeated or
// dropped at any time.
//
// A [Pool] holds the connections, and reports to the log which sessions they serve.
// A [Router] passes each request either to the node's own
// application or to the pool.
package app
