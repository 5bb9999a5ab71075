// Command fill applies to one replica what test/capacity writes: each session is opened, gets 1 KiB, and falls asleep.
// It prints what a session costs as the database grows, and in an audit. Run it with `make bench-fill`; see
// ../README.md. It needs Linux.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"

	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/env/gctune"
	"github.com/baton-cluster/baton/test/bench/harness"
)

var (
	sessions = flag.Int("sessions", 600_000, "the sessions to open")
	awake    = flag.Int("awake", 50_000, "how many of the newest sessions are awake")
	parts    = flag.Int("parts", 3, "the parts of the fill that are measured separately")
)

func main() {
	flag.Parse()
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "fill:", err)
		os.Exit(1)
	}
}

func run() error {
	if *parts < 1 || *sessions < *parts {
		return errors.New("-parts must be between 1 and -sessions")
	}
	defer gctune.Start()()
	dir, err := os.MkdirTemp("", "baton-fill-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	r, err := openReplica(dir)
	if err != nil {
		return err
	}
	defer r.fsm.Close()

	for part := range *parts {
		from := *sessions * part / *parts
		to := *sessions * (part + 1) / *parts
		if err := measure(r, fmt.Sprint("fill to ", to), to-from, func() error { return r.fill(from, to) }); err != nil {
			return err
		}
	}
	return measure(r, "audit", *sessions, func() error { return r.fsm.Audit(database.Unpaced) })
}

// measure runs work, which concerns n sessions, and prints its cost for each of them.
func measure(r *replica, name string, n int, work func() error) error {
	before, err := readUsage(r)
	if err != nil {
		return err
	}
	if err := work(); err != nil {
		return err
	}
	after, err := readUsage(r)
	if err != nil {
		return err
	}
	each := func(total uint64) float64 { return float64(total) / float64(n) }
	fmt.Printf(
		"%-16s %6.1f µs  %5.2f reads  %5.2f block misses  %6.0f bytes written  (%d MiB on disk)\n",
		name,
		each(after.processorUS-before.processorUS),
		each(after.Reads-before.Reads),
		each(after.CacheMisses-before.CacheMisses),
		each(after.writtenBytes-before.writtenBytes),
		after.DiskBytes>>20,
	)
	return nil
}

// usage is what the process and its database have used so far.
type usage struct {
	database.Stats
	processorUS  uint64
	writtenBytes uint64
}

func readUsage(r *replica) (usage, error) {
	used, err := harness.ProcessorTime(os.Getpid())
	if err != nil {
		return usage{}, err
	}
	counts, err := os.ReadFile("/proc/self/io")
	if err != nil {
		return usage{}, err
	}
	u := usage{Stats: r.fsm.DatabaseStats(), processorUS: uint64(used.Microseconds())}
	_, rest, _ := strings.Cut(string(counts), "wchar:")
	_, err = fmt.Sscan(rest, &u.writtenBytes)
	return u, err
}
