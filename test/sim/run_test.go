package sim

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton/test/rig"
)

// Environment of a run; see suite.mk, and test/search.
const (
	envSeeds = "BATON_SIM_SEEDS" // "1,2,7-12"
	envHours = "BATON_SIM_HOURS" // virtual, for each seed
	envGrade = "BATON_SIM_GRADE" // light or whole
)

const (
	seedDefault  = "1"
	hoursDefault = "0.02"
)

// result is what a run came to.
type result struct {
	Hours  float64
	Ops    int
	KeyOps int // Redis commands that were answered
	Moves  int
	Faults map[string]int // moves are not among them
	Failed map[string]int // calls, by why

	Messages uint64         // of streams, in both directions
	Closed   map[string]int // streams, by why

	Workflows map[string]int // how they have ended, and their answers
}

// resultMark begins the line in which a seed's process prints its result.
const resultMark = "sim-result "

func (w *world) result(ledgers map[string]*ledger) result {
	r := result{Hours: time.Since(w.start).Hours(), Faults: map[string]int{}, Failed: map[string]int{}}
	r.Workflows = w.workflows.copyCounts()
	for _, l := range ledgers {
		r.Ops += l.calls + l.reads
		for k, n := range l.errs {
			r.Failed[k] += n
		}
	}
	for k, n := range w.faults {
		switch {
		case strings.HasPrefix(k, "refused-"):
			r.Failed[strings.TrimPrefix(k, "refused-")] += n
		case k == "moved":
			r.Moves += n
		default:
			r.Faults[k] += n
		}
	}
	return r
}

func (r *result) add(o result) {
	r.Hours, r.Ops, r.Moves = r.Hours+o.Hours, r.Ops+o.Ops, r.Moves+o.Moves
	r.KeyOps += o.KeyOps
	r.Messages += o.Messages
	for _, sum := range []struct {
		to *map[string]int
		of map[string]int
	}{{&r.Faults, o.Faults}, {&r.Failed, o.Failed}, {&r.Closed, o.Closed}, {&r.Workflows, o.Workflows}} {
		if *sum.to == nil {
			*sum.to = map[string]int{}
		}
		for k, n := range sum.of {
			(*sum.to)[k] += n
		}
	}
}

func (r result) String() string {
	n := 0
	for k := range maps.Keys(r.Faults) {
		n += r.Faults[k]
	}
	return fmt.Sprintf(
		"%.2f virtual hours, %d operations, %d Redis commands, %d moves, %d faults %v, failed %v; %d messages of streams, closed %v; workflows %v",
		r.Hours,
		r.Ops,
		r.KeyOps,
		r.Moves,
		n,
		r.Faults,
		r.Failed,
		r.Messages,
		r.Closed,
		r.Workflows,
	)
}

func setting(name, otherwise string) string {
	if v := os.Getenv(name); v != "" {
		return v
	}
	return otherwise
}

// replay is the command that runs a seed again.
func replay(g string, seed uint64, hours string) string {
	command := fmt.Sprintf("%s=%s %s=%d %s=%s go test -v -run TestSeed ./test/sim", envGrade, g, envSeeds, seed, envHours, hours)
	for _, name := range []string{envFaults, envSearch} {
		if value := os.Getenv(name); value != "" {
			command = name + "=" + value + " " + command
		}
	}
	return command
}

// TestMain runs all on one processor: in virtual time, a second one costs half as much
// again and finishes no earlier.
func TestMain(m *testing.M) {
	runtime.GOMAXPROCS(1)
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
	m.Run()
	if isSearch() {
		fmt.Printf("injected %d faults\n", faultsInjected.Load())
	}
}

// TestSim runs a cluster for each seed: in this process, where no seeds are named,
// else in one of its own each, as many at a time as there are processors.
func TestSim(t *testing.T) {
	hours := setting(envHours, hoursDefault)
	names := slices.Sorted(maps.Keys(grades))
	if g := os.Getenv(envGrade); g != "" {
		names = []string{g}
	}
	for _, name := range names {
		if _, ok := grades[name]; !ok {
			t.Fatalf("%s is %q: want light or whole", envGrade, name)
		}
		t.Run(name, func(t *testing.T) {
			if testing.Short() && os.Getenv(envSeeds) == "" {
				t.Skip("make check-seeds runs it")
			}
			if os.Getenv(envSeeds) == "" {
				for _, seed := range parseSeeds(t, seedDefault) {
					t.Log(runSeed(t, grades[name], seed, hours))
				}
				return
			}
			runAll(t, name, parseSeeds(t, os.Getenv(envSeeds)), hours)
		})
	}
}

// runAll runs each seed in its own process, so that a panic of raft ends one
// seed only.
func runAll(t *testing.T, name string, list []uint64, hours string) {
	var mu sync.Mutex
	var sum result
	var failed []string
	t.Run("seeds", func(t *testing.T) {
		for _, seed := range list {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				t.Parallel()
				mu.Lock()
				enough := len(failed) > 0 && failFast()
				mu.Unlock()
				if enough {
					t.Skip("another seed has failed")
				}
				began := time.Now()
				r, out, err := child(name, seed, hours)
				mu.Lock()
				defer mu.Unlock()
				sum.add(r)
				if err != nil {
					failed = append(failed, replay(name, seed, hours))
					t.Errorf("%v\n%s", err, out)
				}
				t.Logf("seed %d, %.0f s: %v", seed, time.Since(began).Seconds(), r)
			})
		}
	})
	t.Logf("%s: %v", name, sum)
	for _, f := range failed {
		t.Logf("FAILED, replay with: %s", f)
	}
}

// failFast reports whether go test runs with -failfast.
func failFast() bool { return flag.Lookup("test.failfast").Value.String() == "true" }

func child(name string, seed uint64, hours string) (r result, out string, err error) {
	cmd := exec.CommandContext(context.Background(), os.Args[0], "-test.run", "^TestSeed$", "-test.v", "-test.timeout", "2h")
	cmd.Env = append(os.Environ(), "GOTRACEBACK=all",
		envGrade+"="+name, envHours+"="+hours, envSeeds+"="+strconv.FormatUint(seed, 10))
	b, err := cmd.CombinedOutput()
	for line := range bytes.Lines(b) {
		if _, told, ok := strings.Cut(string(line), resultMark); ok {
			_ = json.Unmarshal([]byte(told), &r)
		}
	}
	return r, string(b), err
}

// TestSeed is one seed in this process.
func TestSeed(t *testing.T) {
	g, ok := grades[os.Getenv(envGrade)]
	if !ok || os.Getenv(envSeeds) == "" {
		t.Skip("TestSim runs it")
	}
	for _, seed := range parseSeeds(t, os.Getenv(envSeeds)) {
		b, err := json.Marshal(runSeed(t, g, seed, setting(envHours, hoursDefault)))
		rig.Must(t, err)
		fmt.Printf("\n%s%s\n", resultMark, b)
	}
}

func runSeed(t *testing.T, g grade, seed uint64, hours string) (r result) {
	t.Logf("replay with: %s", replay(g.name, seed, hours))
	n, err := strconv.ParseFloat(hours, 64)
	rig.Must(t, err)
	inWorld(t, seed, g.sleepy(), func(t *testing.T, w *world) { r = simulate(t, w, time.Duration(n*float64(time.Hour))) })
	return r
}

func parseSeeds(t *testing.T, list string) (all []uint64) {
	for part := range strings.SplitSeq(list, ",") {
		lo, hi, ranged := strings.Cut(part, "-")
		from, err := strconv.ParseUint(lo, 10, 64)
		rig.Must(t, err)
		to := from
		if ranged {
			to, err = strconv.ParseUint(hi, 10, 64)
			rig.Must(t, err)
		}
		for s := from; s <= to; s++ {
			all = append(all, s)
		}
	}
	return all
}
