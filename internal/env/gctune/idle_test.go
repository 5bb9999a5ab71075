package gctune

import (
	"runtime"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyASmallIdleHeapIsTrimmed(t *testing.T) {
	const checks = 40
	for _, c := range []struct {
		name           string
		perCheck, live uint64
		want           int
	}{
		{"idle", idleGarbageBytes / 4, 8 << 20, checks / 4},
		{"without garbage", 0, 8 << 20, 0},
		{"busy", idleBytesMax + 1, 8 << 20, 0},
		{"large", idleGarbageBytes / 4, idleLiveBytesMax + 1, 0},
	} {
		var trimmer idleTrimmer
		got := 0
		for i := range uint64(checks) {
			if trimmer.isDue((i+1)*c.perCheck, c.live) {
				got++
			}
		}
		if got != c.want {
			t.Errorf("%s: %d trims, want %d", c.name, got, c.want)
		}
	}
}

var garbage []byte

func TestIdleProcessReturnsItsGarbage(t *testing.T) {
	for _, c := range []struct {
		name    string
		prepare func(t *testing.T, stop func())
		want    uint64
	}{
		{"by default", func(*testing.T, func()) {}, 1},
		{"not after the stop", func(_ *testing.T, stop func()) { stop() }, 0},
		{"not with the program's percentage", func(*testing.T, func()) { debug.SetGCPercent(777) }, 0},
		{"not with the program's limit", func(t *testing.T, _ func()) {
			former := debug.SetMemoryLimit(1 << 40)
			t.Cleanup(func() { debug.SetMemoryLimit(former) })
		}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				useDefaults(t)
				stop := Start()
				defer stop()
				c.prepare(t, stop)
				garbage = make([]byte, 2*idleGarbageBytes)
				garbage = nil
				runtime.GC()
				before := readMetric("/gc/cycles/forced:gc-cycles")
				time.Sleep(10 * idleCheckEvery)
				synctest.Wait()
				if got := readMetric("/gc/cycles/forced:gc-cycles") - before; got != c.want {
					t.Errorf("%d collections, want %d", got, c.want)
				}
				if kept := readMetric("/memory/classes/heap/free:bytes"); c.want > 0 && kept >= idleGarbageBytes {
					t.Errorf("%d free bytes were not returned to the system", kept)
				}
			})
		})
	}
}
