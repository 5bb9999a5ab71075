// Package gctune limits how much the heap of this process grows between two garbage collections.
//
// Go's default of 100 % doubles the memory of a node with many sessions: a million keys of 300
// bytes were measured at 1.2 GB with the default, and at 0.65 GB with this package. A fixed small
// percentage would make a small heap collect several times a second. So after each collection the
// percentage for the next one is computed from the heap's size. An idle process with a small heap
// also returns its garbage to the system.
package gctune

import (
	"context"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

const (
	growthPercent = 15
	growthBytes   = 40 << 20 // minimum growth between two collections
	// defaultPercent is the runtime's GC percentage if GOGC is not set.
	defaultPercent = 100
)

// tuner is the state of the process's tuning, which all callers of Start share.
var tuner = struct {
	mu      sync.Mutex
	users   int  // calls of Start that were not stopped
	waiting bool // afterCollection is registered for the next collection
	percent int  // the GC percentage that this package has left in force
}{percent: defaultPercent}

// Start runs a collection. Until all callers have called stop, it adjusts the GC percentage after each one, and
// trims the process while it is idle. Then the default is restored. It does neither while the environment sets
// GOGC or GOMEMLIMIT, or the program has set a percentage or a memory limit with package debug.
func Start() (stop func()) {
	if os.Getenv("GOGC") != "" || os.Getenv("GOMEMLIMIT") != "" {
		return func() {}
	}
	// Finish any running collection first. adjustPercent detects a collection when an object is freed, and an object
	// allocated during a collection survives it. The tuner would miss that collection, and keep a percentage of up to
	// 1000 for a heap that is no longer small.
	runtime.GC()
	addUsers(1)
	ctx, cancel := context.WithCancel(context.Background())
	var trimming sync.WaitGroup
	trimming.Go(func() { new(idleTrimmer).run(ctx) })
	return sync.OnceFunc(func() {
		cancel()
		trimming.Wait()
		addUsers(-1)
	})
}

// isSetByProgram reports whether the program has set a percentage or a memory limit with package debug.
func isSetByProgram() bool {
	tuner.mu.Lock()
	defer tuner.mu.Unlock()
	hasPercent, hasLimit := readSettings()
	return hasPercent || hasLimit
}

// readSettings reports which settings the program has made. tuner.mu is held.
func readSettings() (hasPercent, hasLimit bool) {
	m := []metrics.Sample{{Name: "/gc/gogc:percent"}, {Name: "/gc/gomemlimit:bytes"}}
	metrics.Read(m)
	return m[0].Value.Uint64() != uint64(tuner.percent), m[1].Value.Uint64() != math.MaxInt64
}

func addUsers(n int) {
	tuner.mu.Lock()
	defer tuner.mu.Unlock()
	tuner.users += n
	adjustPercent()
}

func afterCollection(struct{}) {
	tuner.mu.Lock()
	defer tuner.mu.Unlock()
	tuner.waiting = false
	adjustPercent()
}

// adjustPercent sets how much the heap may grow until the next collection, and arranges to run again
// after that collection. tuner.mu is held.
func adjustPercent() {
	m := []metrics.Sample{{Name: "/gc/scan/stack:bytes"}, {Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/globals:bytes"}}
	metrics.Read(m)
	hasPercent, hasLimit := readSettings()
	want := defaultPercent
	if tuner.users > 0 && !hasLimit {
		want = percentFor(m[0].Value.Uint64(), m[1].Value.Uint64()+m[2].Value.Uint64())
	}
	if !hasPercent && want != tuner.percent {
		debug.SetGCPercent(want)
		tuner.percent = want
	}
	if tuner.users > 0 && !tuner.waiting {
		tuner.waiting = true
		mark := new([64]byte) // a smaller object could share an allocation with live objects, and never be cleaned up
		runtime.AddCleanup(mark, afterCollection, struct{}{})
	}
}

// percentFor returns the GC percentage for the given bytes of stacks and of other live memory.
// Scanning stacks is the collector's largest cost, and a node with many clients has many stacks, so
// twice their size is added to the allowed growth.
func percentFor(stacks, live uint64) int {
	size := max(stacks+live, 4<<20) // the runtime assumes a heap of at least 4 MiB
	growth := max(size*growthPercent/100, growthBytes) + 2*stacks
	return int(growth * 100 / size)
}
