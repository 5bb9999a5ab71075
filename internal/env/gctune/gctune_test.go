package gctune

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
)

// useDefaults gives a test the runtime's default settings.
func useDefaults(t *testing.T) {
	t.Setenv("GOGC", "")
	t.Setenv("GOMEMLIMIT", "")
	debug.SetGCPercent(defaultPercent)
	tuner.mu.Lock()
	defer tuner.mu.Unlock()
	tuner.percent = defaultPercent
}

// TestHeapGrowth: between two collections a small heap grows by growthBytes, and a large
// heap by growthPercent.
func TestHeapGrowth(t *testing.T) {
	useDefaults(t)
	defer Start()()
	for _, live := range []int{0, 512 << 20} {
		held := make([]byte, live)
		want := max(growthBytes, live*growthPercent/100)
		got := 0
		for range 1000 { // collections: the percentage is set soon after one, not in it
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

// A collection is under way at the start, and the last one has seen a small heap.
func TestStartDuringACollection(t *testing.T) {
	useDefaults(t)
	runtime.GC()
	debug.SetGCPercent(-1)
	held := make([]*byte, 32<<20) // pointers, so that marking takes a while
	debug.SetGCPercent(defaultPercent)
	trigger := make([]byte, 1<<20)
	defer Start()()
	if got := readMetric("/gc/gogc:percent"); got > 2*growthPercent {
		t.Errorf("a heap of 256 MiB may grow by %d %%, want about %d %%", got, growthPercent)
	}
	runtime.KeepAlive(held)
	runtime.KeepAlive(trigger)
}

// growth returns by how many bytes the heap may grow after a collection.
func growth() int {
	runtime.GC()
	return int(readMetric("/gc/heap/goal:bytes")) - int(readMetric("/gc/heap/live:bytes"))
}

func readMetric(name string) uint64 {
	m := []metrics.Sample{{Name: name}}
	metrics.Read(m)
	return m[0].Value.Uint64()
}

func TestSettingsOfTheProgramAreKept(t *testing.T) {
	expect := func(t *testing.T, want uint64) {
		t.Helper()
		afterCollection(struct{}{})
		if got := readMetric("/gc/gogc:percent"); got != want {
			t.Errorf("the GC percentage is %d, want %d", got, want)
		}
	}
	t.Run("environment", func(t *testing.T) {
		useDefaults(t)
		t.Setenv("GOGC", "100")
		defer Start()()
		expect(t, defaultPercent)
	})
	t.Run("percentage", func(t *testing.T) {
		useDefaults(t)
		debug.SetGCPercent(77)
		stop := Start()
		expect(t, 77)
		stop()
		expect(t, 77)
	})
	t.Run("memory limit after the start", func(t *testing.T) {
		useDefaults(t)
		defer Start()()
		defer debug.SetMemoryLimit(debug.SetMemoryLimit(1 << 40))
		expect(t, defaultPercent)
	})
	t.Run("last stop", func(t *testing.T) {
		useDefaults(t)
		runtime.GC() // the heap is small again
		first, second := Start(), Start()
		first()
		if readMetric("/gc/gogc:percent") == defaultPercent {
			t.Error("the tuning ended while it had a user")
		}
		second()
		expect(t, defaultPercent)
	})
}
