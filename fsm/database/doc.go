// Package database keeps the replicated state on disk, in pebble. DESIGN.md gives the reasons for its design. The
// package is not a stable API.
//
// A [DB] is a table.Engine with three layers: the changed rows in memory, a cache of what was read, and pebble. It has no
// write-ahead log, and nothing in it outlasts its process. What is durable is a [Checkpoint], from which a new DB is
// opened; the Raft log has the changes after it.
//
// A [Dir] holds the databases and checkpoints of one node, and knows the checksum of each of their files.
package database
