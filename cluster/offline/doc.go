// Package offline creates a new cluster in a data directory on which no node is running. The cluster's state comes from
// a backup (a restore), or from the files of a node whose cluster has lost its majority (a recovery). The package is not
// a stable API.
package offline
