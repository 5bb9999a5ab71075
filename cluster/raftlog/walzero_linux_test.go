package raftlog

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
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

// After each crash the last segment gets zeros ahead and cheap syncs, and keeps its entries and its size.
func TestReopenedSegmentIsWrittenLikeANewOne(t *testing.T) {
	const starts, appends = 3, 4
	dir := filled(t, appends, false)
	for last := uint64(appends); last <= starts*appends; {
		l := mustWAL(t, dir)
		for range appends {
			last++
			sync, err := l.StoreUnsynced([]*raft.Log{testEntry(last)})
			rig.Must(t, err)
			rig.Must(t, sync())
		}
		if f, ok := l.files.deferred.file.(*zeroingFile); !ok || !f.linked || f.written != testSegment {
			t.Fatalf("the appends go to %#v", l.files.deferred.file)
		}
		for index := uint64(1); index <= last; index++ {
			var got raft.Log
			rig.Must(t, l.GetLog(index, &got))
			if !bytes.Equal(got.Data, testEntry(index).Data) {
				t.Fatalf("entry %d differs", index)
			}
		}
		dir = crash(t, dir)
		rig.Must(t, l.Close())
		if info, err := os.Stat(tailFile(t, dir)); err != nil || info.Size() != testSegment {
			t.Fatalf("the segment is %v: %v", info, err)
		}
	}
}
