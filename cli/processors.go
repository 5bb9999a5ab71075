package cli

import (
	"context"
	"os"
	"runtime"
	"runtime/metrics"
	"syscall"
	"time"
)

// The Go scheduler wakes a thread whenever a goroutine becomes runnable while a processor is idle.
// A node does a little work for each of many packets, so with several processors nearly every
// packet costs such a wake-up. A node whose load fits on one processor therefore runs with
// GOMAXPROCS=1, and gets all processors back as soon as the load grows. An idle or lightly loaded
// node was measured to use a quarter less CPU time this way.
//
// A node also gets all processors in four cases that one processor handles badly. A slow disk call
// blocks the processor for up to 20 ms (see schedTraceSetting). A large heap needs the processor
// for long collections. With thousands of clients, a single broadcast is a burst of work. And on a
// busy machine one thread gets less CPU time than several threads, which shows as late samples.
const (
	// sampleInterval is how often the node's load is measured.
	sampleInterval = 500 * time.Millisecond
	// lowLoad and highLoad are fractions of one processor. A node switches to one processor at or
	// below lowLoad, and back to all processors above highLoad.
	lowLoad, highLoad = 0.5, 0.7
	// lowSamplesMin is how many consecutive samples must show a low load before the switch to one
	// processor, because load comes in bursts.
	lowSamplesMin = 4
	// A node gets all processors if samples are repeatedly later than lateMax, if the mean disk
	// write takes longer than diskMax, or if the live heap has more than heapMax bytes.
	lateMax = 20 * time.Millisecond
	diskMax = 4 * time.Millisecond
	heapMax = 256 << 20
	// goroutinesMax is the number of goroutines above which a node gets all processors. Each client
	// has at least one goroutine.
	goroutinesMax = 4000
	// processorsVar is the environment variable with which an operator fixes the number of
	// processors.
	processorsVar = "GOMAXPROCS"
)

// processorPolicy decides whether a node runs on one processor or on all.
type processorPolicy struct {
	one  bool
	low  int // consecutive samples with a low load
	late int // consecutive samples that were taken late
}

// loadSample is the node's resource use during one sampling interval.
type loadSample struct {
	time       time.Duration
	cpu, disk  time.Duration
	writes     uint64 // number of disk writes
	heap       uint64 // live heap in bytes at the end of the interval
	goroutines int    // at the end of the interval
}

// addSample updates the decision with a new sample, and reports whether p.one has changed.
func (p *processorPolicy) addSample(o loadSample) (changed bool) {
	work := float64(o.cpu+o.disk) / float64(max(o.time, sampleInterval))
	p.late++
	if o.time <= sampleInterval+lateMax {
		p.late = 0
	}
	if p.late >= 2 || o.heap > heapMax || o.goroutines > goroutinesMax || o.disk > diskMax*time.Duration(max(o.writes, 1)) {
		work = 1
	}
	if p.one {
		p.one, p.low = work <= highLoad, 0
		return !p.one
	}
	p.low++
	if work > lowLoad {
		p.low = 0
	}
	p.one = p.low == lowSamplesMin
	return p.one
}

// adjustProcessors switches GOMAXPROCS between 1 and its default according to the load, until ctx
// ends; then it restores the default. Call it after the node is open, because the node sizes its
// pools by GOMAXPROCS. disk returns the total number and duration of the node's disk writes. If the
// variable GOMAXPROCS is set, adjustProcessors does nothing.
func adjustProcessors(ctx context.Context, disk func() (writes uint64, took time.Duration)) {
	if os.Getenv(processorsVar) != "" {
		return
	}
	setProcessors(false)
	defer setProcessors(false)
	var p processorPolicy
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	at, cpu := time.Now(), processCPU()
	writes, took := disk()
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(sampleInterval):
		}
		metrics.Read(heap)
		now, cpuNow := time.Now(), processCPU()
		writesNow, tookNow := disk()
		if p.addSample(loadSample{now.Sub(at), cpuNow - cpu, tookNow - took, writesNow - writes, heap[0].Value.Uint64(), runtime.NumGoroutine()}) {
			setProcessors(p.one)
		}
		at, cpu, writes, took = now, cpuNow, writesNow, tookNow
	}
}

// setProcessors sets GOMAXPROCS to 1 if one is true, and otherwise to its default. A default of 1
// is raised to 2 under schedTraceSetting, so that a disk call does not block the whole node.
func setProcessors(one bool) {
	if one {
		runtime.GOMAXPROCS(1)
		return
	}
	runtime.SetDefaultGOMAXPROCS()
	if runtime.GOMAXPROCS(0) == 1 && hasSchedTrace() {
		runtime.GOMAXPROCS(2)
	}
}

// processCPU returns the CPU time that this process has used.
func processCPU() time.Duration {
	var r syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
		return 0
	}
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}
