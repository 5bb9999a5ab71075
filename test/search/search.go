package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"
)

// A runner runs the shell command of one seed, and returns its output. name is unique to the seed.
type runner func(ctx context.Context, name, command string) (output string, err error)

// search divides a budget of time among entries.
type search struct {
	runSeed runner
	out     io.Writer
	// triesAll gives each entry its first seed even after the budget has ended. A slow machine would otherwise skip some.
	triesAll bool

	mu       sync.Mutex
	tallies  []*tally
	failures []string // the commands that repeat them
}

// tally counts what an entry has done.
type tally struct {
	entry
	running, seeds, failed, faults int
	spent                          time.Duration
	isPartial                      bool // a seed has left out a part of its test
}

func newSearch(list []entry, runSeed runner, out io.Writer) *search {
	s := &search{runSeed: runSeed, out: out}
	for _, e := range list {
		s.tallies = append(s.tallies, &tally{entry: e})
	}
	return s
}

// run first gives the entries with real nodes their share of the budget, one seed at a time. The other entries get the
// rest, on all processors.
func (s *search) run(ctx context.Context, budget time.Duration, processors int) {
	var alone, others []*tally
	var weightAlone, weight time.Duration
	for _, t := range s.tallies {
		weight += time.Duration(t.weight)
		if t.runsAlone {
			alone = append(alone, t)
			weightAlone += time.Duration(t.weight)
		} else {
			others = append(others, t)
		}
	}
	began := time.Now()
	s.work(ctx, alone, began.Add(budget*weightAlone/weight))
	var workers sync.WaitGroup
	for range processors {
		workers.Go(func() { s.work(ctx, others, began.Add(budget)) })
	}
	workers.Wait()
}

// work runs one seed after the other, until the time end.
func (s *search) work(ctx context.Context, among []*tally, end time.Time) {
	for len(among) > 0 && ctx.Err() == nil {
		t := s.takeNext(among, end)
		if t == nil {
			return
		}
		seed := 1000 + rand.IntN(1e9) // some tests give small seeds shorter runs
		began := time.Now()
		output, err := s.runSeed(ctx, fmt.Sprint(t.name, "-", seed), t.commandFor(seed))
		if ctx.Err() == nil {
			s.record(t, seed, time.Since(began), output, err)
		}
	}
}

// takeNext returns the entry that is furthest behind its share of the time. So each entry gets a seed before any gets a
// second. It returns nil if the work has ended.
func (s *search) takeNext(among []*tally, end time.Time) *tally {
	s.mu.Lock()
	defer s.mu.Unlock()
	share := func(t *tally) time.Duration { return t.spent / time.Duration(t.weight) }
	next := slices.MinFunc(among, func(a, b *tally) int {
		return cmp.Or(cmp.Compare(a.running, b.running), cmp.Compare(share(a), share(b)))
	})
	isOwedSeed := s.triesAll && next.seeds+next.running == 0
	if !time.Now().Before(end) && !isOwedSeed {
		return nil
	}
	next.running++
	return next
}

// leftOut matches the notice of a test that cannot run one of its parts on this machine.
var leftOut = regexp.MustCompile(`left out: .*`)

func (s *search) record(t *tally, seed int, took time.Duration, output string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t.running--
	t.seeds++
	t.spent += took
	t.faults += t.countFaults(output)
	result := "ok"
	if notice := leftOut.FindString(output); notice != "" {
		t.isPartial = true
		result = notice
	}
	if err != nil {
		t.failed++
		s.failures = append(s.failures, t.commandFor(seed))
		result = "FAILED: " + err.Error()
	}
	fmt.Fprintf(s.out, "%-18s seed %-10d %4.0f s  %s\n", t.name, seed, took.Seconds(), result)
}

// untried returns the names of the entries that have had no seed, that count faults and have had none, or that have
// left out a part.
func (s *search) untried() (names []string) {
	for _, t := range s.tallies {
		lacksFaults := t.faultCount != nil && t.faults == 0
		if t.seeds == 0 || lacksFaults || t.isPartial {
			names = append(names, t.name)
		}
	}
	return names
}

func (s *search) printTable() {
	const row = "%-18s %6v %7v %7v %8v\n"
	fmt.Fprintf(s.out, "\n"+row, "entry", "seeds", "failed", "faults", "seconds")
	for _, t := range s.tallies {
		faults := "-"
		if t.faultCount != nil {
			faults = strconv.Itoa(t.faults)
		}
		fmt.Fprintf(s.out, row, t.name, t.seeds, t.failed, faults, int(t.spent.Seconds()))
	}
	for _, command := range s.failures {
		fmt.Fprintf(s.out, "\nTo repeat a failure:\n(%s)\n", command)
	}
}
