// Package worker is the owner's side of sessions. It holds an activation of each session that this node serves, runs
// handlers, turns their effects into log commands, and replies once the commands are committed. Package move takes
// sessions to other nodes, through the operations in move_actors.go. The package is not a stable API.
//
// The worker decides nothing about ownership. Every effect is a command that the store checks against the session's
// epoch and the worker's incarnation (S2), and an activation advances only with the results of committed commands. The
// package does no IO of its own: streams, log and peers come in through small interfaces.
//
// These files are the core, in reading order:
//
//   - worker.go: the Worker, its table of sessions, and what it needs of its node
//   - session.go, state.go: the actor of one session, and its states
//   - activation.go: the owner's copy of a session
//   - attach.go, requests.go: a client attaches, and its requests wait for their turn
//   - work.go, execute.go, invoke.go: handlers run in a batch, and their effects become Writes
//   - settle.go, client_call.go: the log's results, and the replies
//   - read.go: queries
//   - move_freeze.go, move_pivot.go: the source and the target of a move
//   - failover.go: a client returns after a crash
//
// The names of a feature's files begin with the feature, such as access, alarm, limit, member, stream or task. Those that
// begin with node serve the calls that nodes make for back ends. internal/DESIGN.md in the repository's root has the
// order of locks.
//
// Comments in this package use these terms, besides those of ARCHITECTURE.md:
//
//   - The row of a session is its record in the replicated state. The results of some commands contain the row. For a
//     large session they contain a partial row, which has only the header.
//   - A position identifies a command in the log: the log index of its entry, and its place in the entry. A session's
//     change position is the position of the last command that changed its row.
//   - A Claim is the command that confirms the owner and returns the row.
//   - A member is a client whose attachment is in the log. A listener only reads, and the log has no record of it.
//   - The outbox holds a session's latest pushes until the members have acknowledged them.
//   - A grant is the result of a client's authorization.
package worker
