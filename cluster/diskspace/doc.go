// Package diskspace removes deleted data from a node's disk, and keeps a disk with little free space from filling up.
//
// A [Reclaimer] on each node compacts the database and trims the log, to free space and to erase (P10). A [Sweeper] on
// the leader begins the erasures. A [Ration] on the leader keeps large writes out of the log while space is short.
package diskspace
