// Package state declares the replicated tables, one in each file, and has the queries on them. It is not a stable API.
//
// A [Reader] answers questions about the state after a log entry. A [Tx] is a Reader that can also change the tables;
// the commands of package store are functions over it. Neither can change the state hash, the byte count or an index
// except through a row: package table derives them from the declarations.
//
// A session is a header, [Session], and the rows in its two spaces: keys, replies, timers, members and owner history in
// one, and pushes in the other. No rule reads more of a session than it needs.
//
// Tables, indexes and sums share the ids from 4 to 255, and [table.Declare] panics on an id that is taken. The ids below
// 100 are in use or reserved, so a new table takes its ids from 100 on.
package state
