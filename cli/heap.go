package cli

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// The garbage collector runs when the heap has grown by a share of its size. Go's default
// of 100 % would double the memory of a node with many sessions. With a small share an
// idle node would collect all the time: its heap is a few megabytes, which a busy one fills
// several times a second. So each collection sets the share for the next one. Stacks take the
// collector longest, and a node has many where many clients are, which make much garbage: twice
// their size is added to the growth.
const (
	heapGrowthPercent = 15
	heapGrowthBytes   = 40 << 20 // at least
)

// limitHeap does so from now on, unless the operator has a setting of their own.
func limitHeap() {
	if os.Getenv("GOGC") == "" && os.Getenv("GOMEMLIMIT") == "" {
		afterCollection(0)
	}
}

// afterCollection sets how much the heap may grow until the next collection, and calls itself
// after that, when the collector has found that nothing refers to mark.
func afterCollection(int) {
	scanned := []metrics.Sample{{Name: "/gc/scan/stack:bytes"}, {Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/globals:bytes"}}
	metrics.Read(scanned)
	stacks := scanned[0].Value.Uint64()
	size := max(stacks+scanned[1].Value.Uint64()+scanned[2].Value.Uint64(), 4<<20) // Go takes no heap to be smaller
	growth := max(size*heapGrowthPercent/100, heapGrowthBytes) + 2*stacks
	debug.SetGCPercent(int(growth * 100 / size))
	mark := new([64]byte) // small objects without pointers would share their memory
	runtime.AddCleanup(mark, afterCollection, 0)
}
