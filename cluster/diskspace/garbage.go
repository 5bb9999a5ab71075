package diskspace

import (
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/store"
)

const (
	// A compaction is due when half as much data as is left has been deleted, and at least goneBytesMin.
	goneBytesMin = 8 << 20
	// It is also due when the files exceed twice the data by excessBytesMin, as after many overwrites.
	excessBytesMin = 48 << 20
	// On a low disk lowBytesMin of either suffice.
	lowBytesMin = 1 << 20
)

// garbageGauge estimates from a database's size how much a compaction would free. Pebble cannot tell, because it finds a
// deleted value only when it compacts the deletion. The zero value knows of no compaction.
type garbageGauge struct {
	// peak is the most data since the last compaction began.
	peak uint64
	// settled is the least size of the files since the last compaction ended, or 0.
	settled uint64
}

// isDue takes note of the bytes of the data and of its files, and reports whether a compaction is due.
func (g *garbageGauge) isDue(data, files uint64, lowDisk bool) bool {
	g.peak = max(g.peak, data)
	g.settled = min(g.settled, files)
	gone := g.goneBytes(data)
	if lowDisk {
		return gone >= lowBytesMin || files >= g.settled+4*lowBytesMin
	}
	// Files that the last compaction has left are no garbage, however large they are.
	return gone >= max(data/2, goneBytesMin) || files >= max(2*data, g.settled)+excessBytesMin
}

// goneBytes returns how much data has gone since the last compaction began. data is what isDue has seen last.
func (g *garbageGauge) goneBytes(data uint64) uint64 { return g.peak - data }

// recordCompaction records a compaction that began with the given data, and has left the given files.
func (g *garbageGauge) recordCompaction(data, files uint64) { g.peak, g.settled = data, files }

// DataBytes returns the size of all that the state keeps.
func DataBytes(f *fsm.FSM) (n uint64) {
	f.View(func(st *store.Reader) {
		n, _ = st.DiskBudget()
		n += st.PushHistoryBytes()
	})
	return n
}
