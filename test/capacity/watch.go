package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/baton-cluster/baton/lab/localcluster"
)

const diskBytesMax = 50e9

// watch follows the resident memory of processes and the size of a directory, and fails the run above their limits. The
// kernel keeps each process's peak, so none is missed between two samples.
type watch struct {
	dir   string
	limit uint64 // 0: none
	fail  func(error)

	mu             sync.Mutex
	names          map[int]string    // by process id
	resident, peak map[string]uint64 // by name
	disk, diskPeak uint64
}

func newWatch(dir string, limit uint64, fail func(error)) *watch {
	return &watch{dir: dir, limit: limit, fail: fail, names: map[int]string{}, resident: map[string]uint64{}, peak: map[string]uint64{}}
}

func (w *watch) add(name string, pid int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.names[pid] = name
}

func (w *watch) run(ctx context.Context) {
	for i := 0; ctx.Err() == nil; i++ {
		w.sample()
		if i%40 == 0 {
			w.measureDisk()
		}
		time.Sleep(250 * time.Millisecond)
	}
}

func (w *watch) sample() {
	w.mu.Lock()
	defer w.mu.Unlock()
	clear(w.resident)
	for pid, name := range w.names {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		field := func(label string) (kB uint64) {
			_, rest, _ := strings.Cut(string(status), label)
			_, _ = fmt.Sscan(rest, &kB)
			return kB << 10
		}
		if field("VmRSS:") == 0 { // it has ended
			delete(w.names, pid)
			continue
		}
		w.resident[name], w.peak[name] = field("VmRSS:"), max(w.peak[name], field("VmHWM:"))
		if w.limit > 0 && w.peak[name] > w.limit {
			w.fail(fmt.Errorf("%s has had %d MiB of resident memory", name, w.peak[name]>>20))
		}
	}
}

func (w *watch) measureDisk() {
	total := localcluster.DiskUsage(w.dir)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.disk, w.diskPeak = total, max(w.diskPeak, total)
	if total > diskBytesMax {
		w.fail(fmt.Errorf("the files have %.1f GB", float64(total)/1e9))
	}
}

func formatMemory(byName map[string]uint64) (text string) {
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		text += fmt.Sprintf("%s %d MiB, ", name, byName[name]>>20)
	}
	return text
}

func (w *watch) describe() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return fmt.Sprintf("resident: %sdisk %.1f GB", formatMemory(w.resident), float64(w.disk)/1e9)
}

func (w *watch) summary() string {
	w.sample()
	w.mu.Lock()
	defer w.mu.Unlock()
	return fmt.Sprintf("Peaks: %sdisk %.1f GB", formatMemory(w.peak), float64(w.diskPeak)/1e9)
}
