package restore

import (
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// A cluster that was itself restored corrects the deadlines of its waits late; see state.Reader.CorrectWait. So its
// backup may have deadlines that still lack the correction.

// clusterTableID is the first byte of the key of a snapshot's wire.ClusterRow. It is part of the file format.
const clusterTableID = 5

// clockFinder passes on the records of a snapshot, and keeps the cluster's clock from them.
type clockFinder struct {
	source func() (*wire.SnapshotRecord, error)
	found  *wire.WallClock
}

func (f *clockFinder) next() (*wire.SnapshotRecord, error) {
	record, err := f.source()
	if key := record.GetRow().GetKey(); err == nil && len(key) > 0 && key[0] == clusterTableID {
		row := &wire.ClusterRow{}
		err = proto.Unmarshal(record.GetRow().GetValue(), row)
		f.found = row.GetWallClock()
	}
	return record, err
}

// jumpAfterRestoreUS returns the length of the jump of log time that has followed a cluster's restore, or 0.
func jumpAfterRestoreUS(clock *wire.WallClock) uint64 {
	for _, j := range clock.GetJumps() {
		if j.GetRestoredUs() != 0 {
			return j.GetToUs() - j.GetFromUs()
		}
	}
	return 0
}

// timeLeftOfWait returns the microseconds that a wait had left when its file was written.
func timeLeftOfWait(t *wire.TimerChange, saved *savedTime) uint64 {
	deadlineUS := t.GetDueUs()
	if t.GetState().GetSpansRestore() {
		deadlineUS = state.SaturatingAdd(deadlineUS, saved.pausedUS)
	}
	return state.TimeLeft(deadlineUS, saved.LogUS)
}
