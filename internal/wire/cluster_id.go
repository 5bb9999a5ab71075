package wire

import (
	"encoding/binary"
	"slices"
	"time"
)

// The id of a restored or recovered cluster has four parts: the lineage, which it shares with the cluster whose state it
// has; two zero bytes; the time of the recovery in Unix seconds; and two random bytes. Any other id is random.
const (
	lineageBytes = IDBytes / 2
	recoveredAt  = lineageBytes + 2
)

// RecoveredClusterID returns the id of a cluster that is created at the time now, from the state of cluster former.
// random must hold IDBytes random bytes. The time in the new id is later than that in former, even if now is wrong.
func RecoveredClusterID(random, former []byte, now time.Time) []byte {
	id := slices.Clone(random)
	copy(id, LineageOf(former))
	clear(id[lineageBytes:recoveredAt])
	binary.BigEndian.PutUint32(id[recoveredAt:], max(uint32(now.Unix()), recoveryTime(former)+1))
	return id
}

// recoveryTime returns when a cluster was restored or recovered, in Unix seconds, or 0 if it was not.
func recoveryTime(id []byte) uint32 {
	if len(id) != IDBytes || binary.BigEndian.Uint16(id[lineageBytes:]) != 0 {
		return 0
	}
	return binary.BigEndian.Uint32(id[recoveredAt:])
}

// Succeeds reports whether the cluster id has the lineage of other, and was restored or recovered later.
func Succeeds(id, other []byte) bool {
	return SameLineage(id, other) && recoveryTime(id) > recoveryTime(other)
}

// LineageOf returns the part of a cluster's id that its restored and recovered successors share.
func LineageOf(id []byte) []byte { return id[:min(lineageBytes, len(id))] }

// SameLineage reports whether two ids belong to different clusters of one lineage: one was
// restored or recovered from the other, or both from a third.
func SameLineage(id, other []byte) bool {
	return len(id) == IDBytes && len(other) == IDBytes && string(id) != string(other) &&
		string(id[:lineageBytes]) == string(other[:lineageBytes])
}
