// Package datadir owns the small files of a node's data directory: its lock, the node's identity, the record of its
// cluster, and the damaged files that were set aside. It refuses a directory of an unknown format, and leaves it
// unchanged. The package is not a stable API.
//
// It opens neither the log nor the database, and contacts no node.
package datadir
