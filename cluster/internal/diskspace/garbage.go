package diskspace

import (
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// goneBytesMin is the least amount of deleted data that makes a compaction due. The deleted data must also be at
	// least half as large as the remaining data.
	goneBytesMin = 8 << 20
	// excessBytesMin makes a compaction due when the database's files are this much larger than twice the live data, as
	// happens after many overwrites.
	excessBytesMin = 48 << 20
	// lowBytesMin replaces the usual thresholds while the disk is low on free space. A compaction is then due when this
	// much data has been deleted, or the files have grown by four times as much.
	lowBytesMin = 1 << 20
)

// garbageGauge decides when a compaction is worthwhile, from the sizes of the live data and of the database's files.
// Pebble cannot tell how much a compaction would free, because it finds a deleted value only when it compacts the
// deletion. The zero value is ready to use.
type garbageGauge struct {
	// peak is the largest size of the live data, in bytes, since the last compaction began.
	peak uint64
	// settled is the smallest size of the database's files, in bytes, since the last compaction ended. It is 0 before
	// the first compaction.
	settled uint64
}

// recordData records the present size of the live data, in bytes. Data that is written and deleted between two calls
// does not count as deleted.
func (g *garbageGauge) recordData(data uint64) { g.peak = max(g.peak, data) }

// isDue records the present sizes of the live data and of the database's files, both in bytes, and reports whether a
// compaction is due. If lowDisk is set, far less garbage suffices.
func (g *garbageGauge) isDue(data, files uint64, lowDisk bool) bool {
	g.recordData(data)
	g.settled = min(g.settled, files)
	gone := g.goneBytes(data)
	if lowDisk {
		return gone >= lowBytesMin || files >= g.settled+4*lowBytesMin
	}
	// Files that the last compaction has left are no garbage, however large they are.
	return gone >= max(data/2, goneBytesMin) || files >= max(2*data, g.settled)+excessBytesMin
}

// goneBytes returns by how many bytes the live data has shrunk from its peak since the last compaction began. The
// argument is the present size of the live data, and must be the value that was last passed to isDue.
func (g *garbageGauge) goneBytes(data uint64) uint64 { return g.peak - data }

// recordCompaction resets the gauge after a compaction. The arguments are the size of the live data when the compaction
// began, and the size of the database's files when it ended, both in bytes.
func (g *garbageGauge) recordCompaction(data, files uint64) { g.peak, g.settled = data, files }

// DataBytes returns the size of the live data in the replica f: sessions with their items, Redis keys, and the history
// of pushes. It does not count deleted data that is still in the database's files.
func DataBytes(f *fsm.FSM) (n uint64) {
	f.View(func(st *state.Reader) {
		n, _ = st.DiskBudget()
		n += st.PushHistoryBytes()
	})
	return n
}
