// Package state declares the replicated tables, one subject in each file, and has the queries on them. It is not a
// stable API.
//
// A [Reader] answers questions about the state after a log entry. A [Tx] is a Reader that can also change the tables.
// The commands of package store are functions over a Tx. They change only rows: package table derives the state hash,
// the byte count and the indexes from the declarations.
//
// A session consists of a main row, [Session], which is also called its header, and of the rows in its spaces (see
// [table.Space]). One space has its keys, replies, timers, members and owner history, one has its pushes, and each
// collection has another. No command reads more of a session than it needs.
//
// These files are the core, in reading order:
//
//   - reader.go, tx.go: Reader and Tx
//   - workers.go: the incarnations that may own sessions
//   - sessions.go, keys.go: a session's header and its keys
//   - replies.go, idempotency.go: what makes a request take effect once
//   - migrations.go: the records of moves
//   - snapshot.go: the whole state as a file
//
// The names of a feature's files begin with the feature, as in package store.
//
// A position is a command's place in the log as one number; see [CommandPosition]. Names that end in US hold
// microseconds. ARCHITECTURE.md has the other terms.
//
// Tables, indexes and sums share the ids from 4 to 255, and [table.Declare] panics on an id that is taken. The ids
// below 100 are in use or reserved, so a new table takes its ids from 100 on.
package state
