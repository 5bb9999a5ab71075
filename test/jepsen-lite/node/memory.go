package main

import (
	"bytes"
	"fmt"
	"os"
	"syscall"

	"github.com/baton-cluster/baton/test/jepsen-lite/control"
)

const (
	// spare is what a process has left that runs out of memory.
	spare = 64 << 20
	block = 1 << 20
)

// starve uses up this process's memory when that is asked for. Go's runtime collects
// more and more often then, and ends the process.
func starve(f control.Faults) {
	if !f.NoMemory {
		return
	}
	var pages int
	size, err := os.ReadFile("/proc/self/statm")
	if err == nil {
		_, err = fmt.Sscan(string(size), &pages)
	}
	limit := uint64(pages*os.Getpagesize() + spare)
	if err != nil || syscall.Setrlimit(syscall.RLIMIT_AS, &syscall.Rlimit{Cur: limit, Max: limit}) != nil {
		os.Exit(2) // as the runtime does, and without the machine's memory
	}
	go func() {
		var all [][]byte
		for {
			//lint:ignore SA4010 all only keeps the blocks from being collected.
			all = append(all, bytes.Repeat([]byte{1}, block))
		}
	}()
}
