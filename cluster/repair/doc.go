// Package repair finds damage in a node's files, and replaces the damaged files with intact data from other nodes. The
// package is not a stable API.
//
// A [Scrub] checks and repairs the database of a running node. [Damaged] runs in place of a node that cannot start.
// Both fetch their data from a [Source], which runs on every started node and serves that node's snapshot and log.
package repair
