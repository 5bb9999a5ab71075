package raftlog

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft-wal/fs"

	"github.com/baton-cluster/baton/test/rig"
)

// A segment has the same bytes and size as without zeros written ahead.
func TestZeroingFile(t *testing.T) {
	const size = 3*zeroAheadBytes + 100
	dir := t.TempDir()
	f, err := zeroingFiles{fs.New()}.Create(dir, "segment", size)
	rig.Must(t, err)
	defer f.Close()
	var data []byte
	for i, n := range []int{100, 5000, zeroAheadBytes, 1, zeroAheadBytes - 1, zeroPieceBytes, 7, zeroAheadBytes} {
		b := bytes.Repeat([]byte{byte(i + 1)}, n)
		_, err := f.WriteAt(b, int64(len(data)))
		rig.Must(t, err)
		rig.Must(t, f.Sync())
		data = append(data, b...)
		want := make([]byte, max(size, len(data)))
		copy(want, data)
		got, err := os.ReadFile(filepath.Join(dir, "segment"))
		rig.Must(t, err)
		if !bytes.Equal(got, want) {
			t.Fatalf("after append %d the file differs; it has %d bytes, want %d", i, len(got), len(want))
		}
	}
}
