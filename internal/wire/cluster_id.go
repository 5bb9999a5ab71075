package wire

// lineageBytes is the length of the id prefix that a cluster shares with the clusters
// that were restored or recovered from its state.
const lineageBytes = IDBytes / 2

// RecoveredClusterID returns the id of a cluster that is created from the state of cluster
// former: the random id with former's prefix.
func RecoveredClusterID(random, former []byte) []byte {
	return append(append([]byte{}, former[:min(lineageBytes, len(former))]...), random[min(lineageBytes, len(former)):]...)
}

// LineageOf returns the part of a cluster's id that its restored and recovered successors share.
func LineageOf(id []byte) []byte { return id[:min(lineageBytes, len(id))] }

// SameLineage reports whether two ids belong to different clusters of one lineage: one was
// restored or recovered from the other, or both from a third.
func SameLineage(id, other []byte) bool {
	return len(id) == IDBytes && len(other) == IDBytes && string(id) != string(other) &&
		string(id[:lineageBytes]) == string(other[:lineageBytes])
}
