// Package offline makes a new cluster in a data directory on which no node runs: from the files of a node that has
// survived its cluster, or from a backup.
package offline
