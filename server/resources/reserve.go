package resources

import (
	"io"
	"math"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
)

// reserveCheckBytes is how much a reserveWriter writes between two checks of the free space.
const reserveCheckBytes = 1 << 20

// DiskOf returns the disk that holds a directory.
func DiskOf(dir string) Disk { return Disk(raftlog.DiskBytes(dir)) }

// KeepReserve returns a writer for a backup that w stores in dir. If dir shares its disk with the data directory of a
// node, the writer fails before that disk reaches its reserve, below which the cluster would refuse growth. The error
// is UNAVAILABLE, so that a client tries another node.
//
// File systems of equal size count as one disk, because subvolumes and overlays share space under different device numbers.
func KeepReserve(w io.Writer, dir, data string) io.Writer {
	disk := DiskOf(data)
	return &reserveWriter{w: w, dir: dir, reserve: disk.Reserve(), free: func() (uint64, error) {
		if disk == 0 || DiskOf(dir) != disk {
			return math.MaxUint64, nil
		}
		return raftlog.FreeBytes(dir)
	}}
}

// reserveWriter stops an eighth of the reserve early, because the node keeps writing too.
type reserveWriter struct {
	w       io.Writer
	dir     string
	reserve uint64
	free    func() (uint64, error)
	allowed int // bytes that the last check still covers
}

func (w *reserveWriter) Write(p []byte) (int, error) {
	if len(p) > w.allowed {
		free, err := w.free()
		if err != nil {
			return 0, err
		}
		step := max(len(p), reserveCheckBytes)
		if free < w.reserve+w.reserve/8+uint64(step) {
			return 0, wire.Errorf(
				wire.Code_UNAVAILABLE,
				"the backup does not fit in %s, because a node on that disk needs a reserve of %d MiB: make room there, or use another disk",
				w.dir,
				w.reserve>>20,
			)
		}
		w.allowed = step
	}
	w.allowed -= len(p)
	return w.w.Write(p)
}
