package mutants

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"testing"
)

// The simulation must find a fault with these seeds, in so many virtual hours each.
const (
	simSeeds   = "1-4"
	stormHours = "0.1"
)

// envSearchSeeds replaces the seeds and faults of each Storm by the given seeds, with the settings of make search. That
// measures what a search would miss.
const envSearchSeeds = "BATON_MUTANTS_SEARCH"

// checkerRun is a run of tests that must fail with a mutant.
type checkerRun struct {
	pkg, test string
	env       []string
}

// checkerOf returns the run for a mutant whose checker is a test or the simulation.
func checkerOf(m Mutant) checkerRun {
	if m.Test != "" {
		return checkerRun{m.Package, m.Test, nil}
	}
	if seeds := os.Getenv(envSearchSeeds); seeds != "" {
		return checkerRun{"test/sim", "TestSim", []string{
			"BATON_SIM_GRADE=light", "BATON_SIM_SEEDS=" + seeds, "BATON_SIM_HOURS=0.167", "BATON_SIM_SEARCH=1",
		}}
	}
	return checkerRun{"test/sim", "TestSim", []string{
		"BATON_SIM_GRADE=light",
		"BATON_SIM_SEEDS=" + cmp.Or(m.StormSeeds, simSeeds),
		"BATON_SIM_HOURS=" + stormHours,
		"BATON_SIM_FAULTS=" + m.Storm,
	}}
}

// TestCaught plants each mutant, and runs its checker. jepsen-lite is a module of its own, and tests its mutants itself.
func TestCaught(t *testing.T) {
	if os.Getenv(EnvRun) == "" {
		t.Skip("tests the checkers for many minutes: make mutants")
	}
	r, hasRun := newRunner(t), map[string]bool{}
	for _, m := range All {
		if !m.IsSelected() || m.Nemesis != "" {
			continue
		}
		if os.Getenv(envSearchSeeds) != "" && m.Storm == "" {
			continue
		}
		if AreSwitchedOff() {
			m.StormSeeds = "" // no fault ends the run, so it would take all of them
			run := fmt.Sprint(checkerOf(m))
			if hasRun[run] {
				continue
			}
			hasRun[run] = true
		}
		t.Run(m.Name, func(t *testing.T) {
			if m.Package != "lab/demo" { // real nodes run alone
				t.Parallel()
			}
			run, planted := checkerOf(m), m
			if AreSwitchedOff() {
				planted = Mutant{}
			}
			failure, out, err := r.Test(
				planted,
				run.pkg,
				run.env,
				"-test.run",
				runPattern(run.test),
				"-test.timeout=1h",
				"-test.parallel=1",
			)
			switch complaint := m.FindComplaint(string(out)); {
			case err != nil:
				t.Fatal(err)
			case AreSwitchedOff():
				if failure != "" {
					t.Errorf("%s fails without the mutant:\n%s", run.test, out)
				}
			case failure == "":
				t.Errorf("%s does not notice that %s", run.test, m.Fault)
			case complaint == "":
				t.Errorf("%s fails, but not with %q:\n%s", run.test, m.Complaint, out)
			default:
				t.Logf("%s: %.200s", m.Invariant, complaint)
			}
		})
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
