// Package mutants tests the checkers: the explorer, the simulation and jepsen-lite. It plants single faults in the
// product's source with `go build -overlay`, so that no switch for them lives in the product.
//
// A mutant quotes the product's code, so each one makes a later change more expensive. Add one only for a new invariant
// that a checker guards, or for a fault that has lost data. To show that an ordinary test can fail, break the code once
// when you write the test, and keep no patch.
package mutants

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Edit replaces text in one file of the repository. Old must stand there
// exactly once: where the source has moved on, the mutant fails loudly instead
// of testing nothing.
type Edit struct {
	File     string // relative to the repository's root
	Old, New string
}

// Mutant is a fault that a checker must find. It takes one rule out at each place that keeps the rule, because a
// guard whose twin stands would only show that the twin works.
//
// Exactly one of Test, Storm and Nemesis is set. It names the cheapest checker that finds the fault.
type Mutant struct {
	Name      string
	Invariant string // the promise or invariant that the fault breaks, by its number in ARCHITECTURE.md
	Fault     string // what goes wrong
	// Test is a scenario of the explorer or of the simulation, in the form of go test -run. Package is its folder.
	Package, Test string
	// Storm lists the simulation's random faults under which the fault shows, separated by commas.
	Storm string
	// StormSeeds is the range of seeds to try with Storm, such as "1-40"; the default is "1-4". Set it for a fault that
	// few runs find. One seed is not enough, because goroutine scheduling differs between runs. The first failure ends
	// the search.
	StormSeeds string
	// Nemesis lists the faults of jepsen-lite under which the fault shows, separated by commas, or is GrowByCells.
	Nemesis string
	// Complaint is a regular expression for a line that the checker must report. Other failures do not count, because a busy
	// machine or another fault could have caused them.
	Complaint string
	Edits     []Edit
}

// GrowByCells is the value of Mutant.Nemesis for a run in which the cluster grows to three cells, and shrinks back.
const GrowByCells = "cells"

// FindComplaint returns the first line of a failed checker's output that matches m.Complaint, or "".
func (m Mutant) FindComplaint(output string) string {
	complaint := regexp.MustCompile(m.Complaint)
	for line := range strings.Lines(output) {
		if line = strings.TrimSpace(line); complaint.MatchString(line) {
			return line
		}
	}
	return ""
}

// AreSwitchedOff reports whether the checkers run without the edits of their mutants. Each must then pass.
func AreSwitchedOff() bool { return os.Getenv("BATON_MUTANTS_OFF") != "" }

// All lists the mutants.
var All = slices.Concat(sessionMutants, streamMutants, workflowMutants, clusterMutants, regressions)

// EnvRun is the environment variable that selects mutants: "1" for all, or a list of names with commas.
const EnvRun = "BATON_MUTANTS"

// IsSelected reports whether EnvRun selects m.
func (m Mutant) IsSelected() bool {
	names := os.Getenv(EnvRun)
	return names == "1" || slices.Contains(strings.Split(names, ","), m.Name)
}

// Overlay writes the changed files and the overlay file under dir, and returns
// the latter's path, for `go build -overlay` and `go test -overlay`.
func (m Mutant) Overlay(root, dir string) (string, error) {
	files, err := m.apply(root)
	if err != nil {
		return "", err
	}
	return writeOverlay(dir, m.Name, files)
}

// apply returns the text of each changed file, by its absolute path.
func (m Mutant) apply(root string) (map[string]string, error) {
	text := map[string]string{}
	for _, e := range m.Edits {
		src, err := filepath.Abs(filepath.Join(root, filepath.FromSlash(e.File)))
		if err != nil {
			return nil, err
		}
		if _, read := text[src]; !read {
			b, err := os.ReadFile(src)
			if err != nil {
				return nil, fmt.Errorf("mutant %s: %w", m.Name, err)
			}
			text[src] = string(b)
		}
		if n := strings.Count(text[src], e.Old); n != 1 {
			return nil, fmt.Errorf(
				"mutant %s: %s holds this %d times, want once; bring the mutant up to date:\n%s",
				m.Name,
				e.File,
				n,
				e.Old,
			)
		}
		text[src] = strings.Replace(text[src], e.Old, e.New, 1)
	}
	return text, nil
}

func writeOverlay(dir, name string, files map[string]string) (string, error) {
	replace := map[string]string{}
	for src, t := range files {
		out := filepath.Join(dir, fmt.Sprintf("%s-%02d-%s", name, len(replace), filepath.Base(src)))
		if err := os.WriteFile(out, []byte(t), 0o600); err != nil {
			return "", err
		}
		replace[src] = out
	}
	b, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, name+".overlay.json")
	return path, os.WriteFile(path, b, 0o600)
}

// Find returns the mutant of that name.
func Find(name string) (Mutant, bool) {
	for _, m := range All {
		if m.Name == name {
			return m, true
		}
	}
	return Mutant{}, false
}
