package mutants

import (
	"cmp"
	"os"
	"strings"
	"testing"
	"time"
)

// The simulation must find a fault with these seeds, in so many virtual hours each.
const (
	simSeeds   = "1-4"
	stormHours = "0.1"
)

// checkerRun is a run of tests that must fail with a mutant.
type checkerRun struct {
	pkg, test string
	env       []string
}

// checkerRuns returns the runs for m, except those of jepsen-lite, which is a module of its own.
func checkerRuns(m Mutant) (runs []checkerRun) {
	if m.Test != "" {
		runs = append(runs, checkerRun{m.Package, m.Test, nil})
	}
	if m.Storm != "" {
		runs = append(runs, checkerRun{"test/sim", "TestSim", []string{
			"BATON_SIM_GRADE=light",
			"BATON_SIM_SEEDS=" + cmp.Or(m.StormSeeds, simSeeds),
			"BATON_SIM_HOURS=" + stormHours,
			"BATON_SIM_FAULTS=" + m.Storm,
		}})
	}
	if m.Cells {
		// The run without faults comes first. It is the stricter one: no call may fail, and no live state may be lost.
		const withAndWithoutFaults = "TestCellsGrowAndShrink(Unnoticed)?"
		runs = append(runs, checkerRun{"test/sim", withAndWithoutFaults, []string{"BATON_SIM_SEEDS=" + simSeeds}})
	}
	return runs
}

// TestCaught plants each mutant, and runs the checkers that must find it.
func TestCaught(t *testing.T) {
	if os.Getenv(EnvRun) == "" {
		t.Skip("tests the checkers for many minutes: make mutants")
	}
	r := newRunner(t)
	for _, m := range All {
		if !m.IsSelected() {
			continue
		}
		for _, run := range checkerRuns(m) {
			t.Run(m.Name, func(t *testing.T) {
				t.Parallel()
				began := time.Now()
				failure, _, err := r.Test(m, run.pkg, run.env, "-test.run", runPattern(run.test), "-test.timeout", "20m")
				switch {
				case err != nil:
					t.Fatal(err)
				case failure == "":
					t.Errorf("%s does not notice that %s", run.test, m.Fault)
				default:
					t.Logf("%s: %s after %.0f s", m.Invariant, failure, time.Since(began).Seconds())
				}
			})
		}
	}
}

// runPattern returns the value of -test.run for a test, and for those of its subtests that begin with the given names.
func runPattern(test string) string {
	name, subtests, found := strings.Cut(test, "/")
	if !found {
		return "^" + name + "$"
	}
	return "^" + name + "$/^" + subtests
}
