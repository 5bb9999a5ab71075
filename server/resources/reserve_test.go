package resources

import (
	"bytes"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// usedDisk counts the bytes that are written to it.
type usedDisk struct{ bytes uint64 }

func (d *usedDisk) Write(p []byte) (int, error) {
	d.bytes += uint64(len(p))
	return len(p), nil
}

func TestBackupKeepsTheReserve(t *testing.T) {
	const reserve = 256 << 20
	block := bytes.Repeat([]byte{1}, 256<<10)
	for _, c := range []struct {
		free, size uint64 // MiB
		fits       bool
	}{
		{1000, 700, true}, {1000, 740, false}, {340, 40, true}, {340, 120, false}, {200, 1, false},
	} {
		var used usedDisk
		free := func() (uint64, error) { return c.free<<20 - used.bytes, nil }
		w := &reserveWriter{w: &used, reserve: reserve, free: free}
		var err error
		for used.bytes < c.size<<20 && err == nil {
			_, err = w.Write(block)
		}
		left, _ := free()
		if (wire.CodeOf(err) == wire.Code_UNAVAILABLE) == c.fits || used.bytes > 0 && left < reserve {
			t.Errorf("%d MiB where %d are free: %d are left, %v", c.size, c.free, left>>20, err)
		}
	}
}
