package cli

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
)

// TestHeapGrowth: between two collections a small heap grows by heapGrowthBytes, and a large
// one by heapGrowthPercent.
func TestHeapGrowth(t *testing.T) {
	t.Setenv("GOGC", "")
	t.Setenv("GOMEMLIMIT", "")
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	limitHeapGrowth()
	for _, live := range []int{0, 512 << 20} {
		held := make([]byte, live)
		want := max(heapGrowthBytes, live*heapGrowthPercent/100)
		got := 0
		for range 1000 { // collections: the share is set soon after one, not in it
			if got = growth(); got > want*3/4 && got < want*5/4 {
				break
			}
		}
		if got < want*3/4 || got > want*5/4 {
			t.Errorf("a heap of %d bytes grows by %d, want about %d", live, got, want)
		}
		runtime.KeepAlive(held)
	}
}

// growth returns by how many bytes the heap may grow after a collection.
func growth() int {
	runtime.GC()
	m := []metrics.Sample{{Name: "/gc/heap/goal:bytes"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(m)
	return int(m[0].Value.Uint64()) - int(m[1].Value.Uint64())
}
