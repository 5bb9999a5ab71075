package cli

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// The garbage collector runs when the heap has grown by a percentage of its size. Go's default of
// 100 % doubles the memory of a node with many sessions: a million keys of 300 bytes were measured
// at 1.2 GB with the default, and at 0.65 GB with the values below. A fixed small percentage would
// make a small heap collect several times a second. So after each collection the percentage for the
// next one is computed from the heap's size. Scanning stacks is the collector's largest cost, and a
// node with many clients has many stacks, so twice their size is added to the allowed growth.
const (
	heapGrowthPercent = 15
	heapGrowthBytes   = 40 << 20 // minimum growth between two collections
)

// limitHeapGrowth starts adjusting the GC percentage after each collection, unless GOGC or
// GOMEMLIMIT is set.
func limitHeapGrowth() {
	if os.Getenv("GOGC") == "" && os.Getenv("GOMEMLIMIT") == "" {
		adjustGCPercent(0)
	}
}

// adjustGCPercent sets how much the heap may grow until the next collection. It registers itself as
// the cleanup of an unreachable object, so that it runs again after that collection.
func adjustGCPercent(int) {
	scanned := []metrics.Sample{{Name: "/gc/scan/stack:bytes"}, {Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/globals:bytes"}}
	metrics.Read(scanned)
	stacks := scanned[0].Value.Uint64()
	size := max(stacks+scanned[1].Value.Uint64()+scanned[2].Value.Uint64(), 4<<20) // the runtime assumes a heap of at least 4 MiB
	growth := max(size*heapGrowthPercent/100, heapGrowthBytes) + 2*stacks
	debug.SetGCPercent(int(growth * 100 / size))
	mark := new([64]byte) // a smaller object could share an allocation with live objects, and never be cleaned up
	runtime.AddCleanup(mark, adjustGCPercent, 0)
}
