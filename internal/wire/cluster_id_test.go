package wire

import (
	"bytes"
	"testing"
	"time"
)

func TestLaterRecoverySucceeds(t *testing.T) {
	random, original := bytes.Repeat([]byte{0xee}, IDBytes), bytes.Repeat([]byte{0xff}, IDBytes)
	noon := time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)
	first := RecoveredClusterID(random, original, noon)
	withSlowClock := RecoveredClusterID(random, first, noon.Add(-time.Hour))
	sameBackupAgain := RecoveredClusterID(random, original, noon.Add(time.Hour))
	ordered := [][]byte{original, first, withSlowClock, sameBackupAgain}
	for i, id := range ordered {
		for j, other := range ordered {
			if got := Succeeds(id, other); got != (i > j) {
				t.Errorf("Succeeds(%x, %x) = %v", id, other, got)
			}
		}
		if Succeeds(id, random) {
			t.Errorf("%x succeeds a cluster of another lineage", id)
		}
	}
}
