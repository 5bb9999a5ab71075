package cluster

import (
	"fmt"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/test/rig"
)

// BenchmarkStageAppend appends entries of one write, and of a batch, to the log,
// synced.
func BenchmarkStageAppend(b *testing.B) {
	for _, size := range []int{300, 16 << 10} {
		b.Run(fmt.Sprintf("bytes=%d", size), func(b *testing.B) {
			logs, _, _, closer, err := raftlog.WALDisk{}.Open(b.TempDir())
			rig.Must(b, err)
			data := make([]byte, size)
			b.ReportAllocs()
			b.SetBytes(int64(size))
			index := uint64(0)
			for b.Loop() {
				index++
				if err := logs.StoreLog(&raft.Log{Index: index, Term: 1, Data: data}); err != nil {
					b.Fatal(err)
				}
			}
			if last, err := logs.LastIndex(); last != index || err != nil {
				b.Fatalf("%d entries were appended, the log ends at %d: %v", index, last, err)
			}
			rig.Must(b, closer.Close())
		})
	}
}
