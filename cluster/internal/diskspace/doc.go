// Package diskspace removes deleted data from a node's disk, and keeps a disk with little free space from filling up.
//
// A [Reclaimer] on each node compacts the database and trims the log. It does so to free space, and for erasures, which
// remove every trace of deleted data from the files within a deadline (P10). A [Sweeper] on the leader begins the
// erasures. A [Throttle] on the leader keeps large writes out of the log while disk space is short.
package diskspace
