package gctune

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	// The process is idle if it allocates at most idleBytesMax in idleCheckEvery. Heartbeats take about half of that.
	idleCheckEvery = 2 * time.Second
	idleBytesMax   = 1 << 20
	// idleGarbageBytes is how much an idle process allocates between two collections.
	idleGarbageBytes = 2 << 20
	// idleLiveBytesMax exempts a large heap. Its collections cost more, and its garbage is a smaller part of it.
	idleLiveBytesMax = 32 << 20
)

// idleTrimmer returns the garbage of an idle process to the system. Heartbeats alone would fill all of growthBytes.
type idleTrimmer struct {
	// checked and trimmed are the bytes that had been allocated at the last check, and at the last trim.
	checked, trimmed uint64
}

func (t *idleTrimmer) run(ctx context.Context) {
	for ticks := time.Tick(idleCheckEvery); ; {
		select {
		case <-ctx.Done():
			return
		case <-ticks:
			t.check()
		}
	}
}

func (t *idleTrimmer) check() {
	m := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(m)
	if t.isDue(m[0].Value.Uint64(), m[1].Value.Uint64()) && !isSetByProgram() {
		debug.FreeOSMemory()
	}
}

// isDue records a check, given all bytes that were ever allocated and the live bytes, and reports whether to trim now.
func (t *idleTrimmer) isDue(allocated, live uint64) bool {
	isIdle := allocated-t.checked <= idleBytesMax
	t.checked = allocated
	if !isIdle || live > idleLiveBytesMax || allocated-t.trimmed < idleGarbageBytes {
		return false
	}
	t.trimmed = allocated
	return true
}
