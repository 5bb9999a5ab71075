package wire

// lineBytes is how much of a cluster's id the clusters have in common that were made from its
// state.
const lineBytes = IDBytes / 2

// SucceedingID turns random, the id of a new cluster, into that of a cluster which is made from the
// state of another.
func SucceedingID(random, former []byte) []byte {
	return append(append([]byte{}, former[:min(lineBytes, len(former))]...), random[min(lineBytes, len(former)):]...)
}

// Succeeds reports whether a cluster was made from the state of the other, by a restore or a
// recovery, or both were from that of a third.
func Succeeds(id, other []byte) bool {
	return len(id) == IDBytes && len(other) == IDBytes && string(id) != string(other) &&
		string(id[:lineBytes]) == string(other[:lineBytes])
}
