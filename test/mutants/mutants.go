// Package mutants plants single faults in the product's source, with
// `go build -overlay`, so that no switch for them lives in the product. A
// checker that passes a mutant proves nothing about the rest.
package mutants

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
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

// Mutant is a fault: one rule taken out, wherever it is kept.
type Mutant struct {
	Name  string
	Fault string // what is taken out
	// Package is whose own tests should notice, "" where only a whole cluster can.
	// Tests, where set, are those that see the fault without fail.
	Package, Tests string
	// Nemesis has the kinds of jepsen-lite's faults that bring it to light; ""
	// where they are not known to. Client: the fault is in the client library, so
	// it is jepsen-lite itself that is built with it, not the nodes.
	Nemesis string
	Client  bool
	// Storm has the kinds of the simulation's faults that bring it to light, "" where
	// they are not known.
	Storm string
	// Cells: a cluster that grows and shrinks by cells shows the fault.
	Cells bool
	// Scenario of test/paths shows the fault on every path of the Clients, which are separated by spaces.
	Scenario, Clients string
	Edits             []Edit
}

// Overlay writes the changed files and the overlay file under dir, and returns
// the latter's path, for `go build -overlay` and `go test -overlay`.
func (m Mutant) Overlay(root, dir string) (string, error) {
	text := map[string]string{}
	for _, e := range m.Edits {
		src, err := filepath.Abs(filepath.Join(root, filepath.FromSlash(e.File)))
		if err != nil {
			return "", err
		}
		if _, read := text[src]; !read {
			b, err := os.ReadFile(src)
			if err != nil {
				return "", fmt.Errorf("mutant %s: %w", m.Name, err)
			}
			text[src] = string(b)
		}
		if n := strings.Count(text[src], e.Old); n != 1 {
			return "", fmt.Errorf("mutant %s: %s holds this %d times, want once; bring the mutant up to date:\n%s", m.Name, e.File, n, e.Old)
		}
		text[src] = strings.Replace(text[src], e.Old, e.New, 1)
	}
	replace := map[string]string{}
	for src, t := range text {
		out := filepath.Join(dir, fmt.Sprintf("%s-%02d-%s", m.Name, len(replace), filepath.Base(src)))
		if err := os.WriteFile(out, []byte(t), 0o600); err != nil {
			return "", err
		}
		replace[src] = out
	}
	b, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, m.Name+".overlay.json")
	return path, os.WriteFile(path, b, 0o600)
}

// Test runs go test with the fault on packages of the repository, and reports whether
// a test failed. root is the repository's root. The overlay is written under dir.
func (m Mutant) Test(root, dir, pkg string, env []string, args ...string) (failed bool, out []byte, err error) {
	overlay, err := m.Overlay(root, dir)
	if err != nil {
		return false, nil, err
	}
	args = append([]string{"test", "-count=1", "-failfast", "-vet=off", "-ldflags=-s -w", "-overlay", overlay, "./" + pkg}, args...)
	if importsRapid(filepath.Join(root, pkg)) {
		// Without these flags the search for a small example takes half a minute, and
		// the product's own tests would run the example later.
		args = append(args, "-rapid.shrinktime=0s", "-rapid.nofailfile")
	}
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.Env = root, append(os.Environ(), env...)
	out, err = cmd.CombinedOutput()
	if err == nil {
		return false, out, nil
	}
	for _, mark := range []string{"--- FAIL", "panic:", "fatal error:"} {
		if strings.Contains(string(out), mark) {
			return true, out, nil
		}
	}
	return false, out, fmt.Errorf("mutant %s does not build: %w\n%s", m.Name, err, out)
}

// importsRapid reports whether the tests in dir have the flags of pgregory.net/rapid.
func importsRapid(dir string) bool {
	files, _ := filepath.Glob(filepath.Join(dir, "*_test.go"))
	return slices.ContainsFunc(files, func(f string) bool {
		src, err := os.ReadFile(f)
		return err == nil && strings.Contains(string(src), `"pgregory.net/rapid"`)
	})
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
