package scratch

import (
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
)

func TestBufferIsReused(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	for _, size := range []int{100, keepBytes, 10 * keepBytes} {
		var b Buffer
		if n := testing.AllocsPerRun(10, func() { b.Keep(slices.Grow(b.Take(), size)[:size]) }); n != 0 {
			t.Errorf("each use of %d bytes allocates %v times", size, n)
		}
	}
}

func TestCollectionTakesOnlyTheLargeBuffer(t *testing.T) {
	var b Buffer
	b.Keep(make([]byte, keepBytes))
	b.Keep(make([]byte, keepBytes+1))
	runtime.GC()
	if got := b.Take(); len(got) != 0 || cap(got) != keepBytes {
		t.Errorf("the buffer has %d bytes of %d, want 0 of %d", len(got), cap(got), keepBytes)
	}
}
