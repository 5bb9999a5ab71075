// Package app runs handlers in apps: the user's own processes, which connect to each node by WebSocket.
// sdk/PROTOCOL.md describes the messages. The package is not a stable API.
//
// An app is a function from state and input to changes. The session's owner applies the changes to an ordinary
// transaction and commits the transaction. So the log does not know about apps, and the work of an app may be repeated
// or dropped at any time.
//
// A [Pool] holds the connections, and reports to the log which sessions the apps serve. A [Router] passes each request
// either to the node's own application or to the pool.
//
// The package uses these terms:
//
//   - A run is one execution of a handler in an app.
//   - A session type is the part of a session's id before the first colon. An app declares its handlers by type.
//   - A room is the set of clients that are connected to a session, with their signals; see package room. One app hosts
//     a room: that app handles the signals and runs the session's ticks.
//   - A session's memory is data that an app keeps in its process beside the replicated state. The app saves the memory
//     by writing it to the state.
//   - An app is silent while it does not answer pings, and lost when its connection has ended without notice.
package app
