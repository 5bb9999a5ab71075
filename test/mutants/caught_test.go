package mutants

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// Environment of a run; see the Makefile's mutants.
const (
	// envRun is "1" to try the mutants at all, for it takes minutes, or a list of
	// names.
	envRun = "BATON_MUTANTS"
	// envPiece is "2/8" for the second of eight pieces of the list; empty for all.
	envPiece = "BATON_MUTANTS_PIECE"
	// envAll: every layer is tried, not only those up to the first that sees it.
	envAll = "BATON_MUTANTS_ALL"
	// envLayers names the layers to be tried, by commas; all if empty.
	envLayers = "BATON_MUTANTS_LAYERS"
)

// layer is one way to notice a mutant.
type layer struct {
	name string
	args func(m Mutant) (pkg string, args []string) // of the test binary; no package: it is not for this mutant
	env  func(m Mutant) []string                    // nil: none
}

// Seeds and hours are what the simulation gets to see a mutant in.
const (
	simSeeds   = "1-4"
	stormHours = "0.1" // the faults that the mutant names, without calm
	lightHours = "0.3"
	wholeHours = "0.1"
)

// layers, the cheapest first.
var layers = []layer{
	{name: "unit", args: unit},
	{name: "cells", args: func(m Mutant) (string, []string) {
		if !m.Cells {
			return "", nil
		}
		return "test/sim", []string{"-test.run", "^TestCellsGrowAndShrink", "-test.timeout", "20m"}
	}, env: func(Mutant) []string { return []string{"BATON_SIM_SEEDS=" + simSeeds} }},
	{name: "explore", args: all("test/explore")},
	{name: "matrix", args: all("test/matrix")},
	{name: "storm", args: func(m Mutant) (string, []string) {
		if m.Storm == "" {
			return "", nil
		}
		return sim(m)
	}, env: func(m Mutant) []string {
		return append(grade("light", stormHours), "BATON_SIM_FAULTS="+m.Storm)
	}},
	{name: "light", args: sim, env: func(Mutant) []string { return grade("light", lightHours) }},
	{name: "whole", args: sim, env: func(Mutant) []string { return grade("whole", wholeHours) }},
}

// all runs all tests of a package.
func all(pkg string) func(Mutant) (string, []string) {
	return func(Mutant) (string, []string) { return pkg, nil }
}

// unit runs the mutant's package: all its tests, or those that see the fault without
// fail.
func unit(m Mutant) (pkg string, args []string) {
	if m.Tests == "" {
		return m.Package, nil
	}
	return m.Package, []string{"-test.run", "^" + m.Tests + "$"}
}

func sim(Mutant) (pkg string, args []string) {
	return "test/sim", []string{"-test.run", "^TestSim$", "-test.timeout", "20m"}
}

func grade(name, hours string) []string {
	return []string{"BATON_SIM_GRADE=" + name, "BATON_SIM_SEEDS=" + simSeeds, "BATON_SIM_HOURS=" + hours}
}

// selectMutants returns the mutants that the environment names, or skips the test.
func selectMutants(t *testing.T) (selected []Mutant) {
	run := os.Getenv(envRun)
	if run == "" {
		t.Skip("tests the tests for many minutes: make mutants")
	}
	var piece, pieces int
	if _, err := fmt.Sscanf(cmp.Or(os.Getenv(envPiece), "1/1"), "%d/%d", &piece, &pieces); err != nil || piece < 1 || piece > pieces {
		t.Fatalf("%s is %q: want a piece such as 2/8", envPiece, os.Getenv(envPiece))
	}
	for i, m := range All {
		if i%pieces == piece-1 && (run == "1" || slices.Contains(strings.Split(run, ","), m.Name)) {
			selected = append(selected, m)
		}
	}
	return selected
}

// TestCaught plants each mutant and runs the tests that ought to notice. None
// may survive.
func TestCaught(t *testing.T) {
	selected, r := selectMutants(t), newRunner(t)
	for _, m := range selected {
		t.Run(m.Name, func(t *testing.T) {
			t.Parallel()
			if caught := try(t, r, m); len(caught) == 0 {
				t.Errorf("survives: %s", m.Fault)
			} else {
				t.Logf("%-24s %-68s %s", m.Name, m.Fault, strings.Join(caught, ", "))
			}
		})
	}
}

// try returns the layers that noticed, and how long each took.
func try(t *testing.T, r *Runner, m Mutant) (caught []string) {
	t.Helper()
	for _, l := range layers {
		if only := os.Getenv(envLayers); only != "" && !strings.Contains(","+only+",", ","+l.name+",") {
			continue
		}
		pkg, args := l.args(m)
		if pkg == "" || len(caught) > 0 && os.Getenv(envAll) == "" {
			continue
		}
		var env []string
		if l.env != nil {
			env = l.env(m)
		}
		began := time.Now()
		failure, _, err := r.Test(m, pkg, env, args...)
		if err != nil {
			t.Fatal(err)
		}
		if failure != "" {
			caught = append(caught, fmt.Sprintf("%s (%.0f s, %s)", l.name, time.Since(began).Seconds(), strings.TrimPrefix(failure, "--- FAIL: ")))
		}
	}
	return caught
}
