package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/jepsen-lite/history"
	"github.com/baton-cluster/baton/test/jepsen-lite/proc"
	"github.com/baton-cluster/baton/test/mutants"
)

// tryMutant runs jepsen-lite on a binary and returns its exit code and report.
func tryMutant(t *testing.T, bin, faults, seed, duration string, more ...string) (int, report) {
	t.Helper()
	var out, errs bytes.Buffer
	args := append(
		[]string{
			"--node",
			bin,
			"--faults",
			faults,
			"--seed",
			seed,
			"--duration",
			duration,
			"--json",
			"--report",
			filepath.Join(t.TempDir(), "report.html"),
		},
		more...)
	code := program(t.Context(), args, &out, &errs)
	var r report
	if code != exitOK && code != exitViolation && code != exitUndecided {
		t.Fatalf("exit %d: %s", code, errs.String())
	}
	if err := json.Unmarshal(out.Bytes(), &r); err != nil {
		t.Fatalf("%v: %s", err, out.String())
	}
	if r.OK != (code == exitOK) {
		t.Fatalf("exit %d, ok is %v", code, r.OK)
	}
	return code, r
}

// seedsMax is how many runs a mutant gets to show itself in. Faults hit by chance: stale-owner shows in two of three runs.
const seedsMax = 6

// TestMutants: a run reports the expected violation for each mutant whose checker is jepsen-lite.
func TestMutants(t *testing.T) {
	if os.Getenv(mutants.EnvRun) == "" || raceDetector {
		t.Skip("builds and runs clusters for minutes: make mutants-jepsen")
	}
	root, err := proc.Root()
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range append(slices.Clone(mutants.All), staleCache) {
		if m.Nemesis == "" || !m.IsSelected() {
			continue
		}
		t.Run(m.Name, func(t *testing.T) {
			if strings.Contains(m.Nemesis, "app-") {
				requireSDK(t)
			}
			var overlay string
			var flags []string
			if m.Nemesis != "fence-late" { // there, a client that is displaced would end the run before two owners show
				flags = append(flags, "--fail-fast")
			}
			switch {
			case mutants.AreSwitchedOff():
			case m.Name == staleCache.Name:
				flags = append(flags, "--sdk", mutateSDK(t, m.Edits))
			default:
				overlay = plant(t, root, m)
			}
			if m.Nemesis == mutants.GrowByCells {
				flags = append(flags, "--cells", "3", "--faults", "all")
			}
			bin := filepath.Join(t.TempDir(), "node")
			if err := buildNode(t.Context(), root, bin, overlay); err != nil {
				t.Fatal(err)
			}
			catchMutant(t, m, bin, flags...)
		})
	}
}

// plant returns an overlay. Programs that are built with it have m's fault until the test ends.
func plant(t *testing.T, root string, m mutants.Mutant) (overlay string) {
	t.Setenv(mutants.EnvActive, m.Name)
	runner, err := mutants.NewRunner(root, t.TempDir(), mutants.All)
	if err == nil {
		overlay, err = runner.Overlay(m)
	}
	if err != nil {
		t.Fatal(err)
	}
	return overlay
}

// catchMutant fails unless a run with one of seedsMax seeds reports the mutant's complaint. If the mutants are switched off,
// the first run must pass instead.
func catchMutant(t *testing.T, m mutants.Mutant, bin string, more ...string) {
	t.Helper()
	for seed := 1; seed <= seedsMax; seed++ {
		_, r := tryMutant(t, bin, m.Nemesis, strconv.Itoa(seed), "15s", more...)
		findings := slices.Concat(r.Violations, r.Undecided)
		if mutants.AreSwitchedOff() {
			if !r.OK {
				t.Errorf("without the mutant: %v", findings)
			}
			return
		}
		for _, v := range r.Violations {
			if line := m.FindComplaint(v.String()); line != "" {
				t.Logf("caught with seed %d: %s", seed, line)
				_ = os.RemoveAll(r.Dir)
				return
			}
		}
		t.Logf("seed %d: %s %v", seed, r.Conclusion(), findings)
	}
	t.Errorf("no run has reported %q, although %s", m.Complaint, m.Fault)
}

// staleCache is a mutant of the built SDK. Its files are relative to the SDK's directory.
var staleCache = mutants.Mutant{
	Name:      "app-ignores-version",
	Fault:     "an app runs a handler on its latest cached state, whatever the version",
	Nemesis:   "app-deploy,app-kill,migrate",
	Complaint: `^(lost|duplicated|late copy): session journal:`,
	Edits: []mutants.Edit{
		{File: "dist/cache.js", Old: "entry.version === version", New: "true"},
		{File: "dist/cache.js", Old: " || this.get(session, version)", New: ""},
	},
}

// requireSDK returns the directory of the built SDK, or skips the test.
func requireSDK(t *testing.T) string {
	t.Helper()
	sdk, err := findSDK("")
	if err != nil {
		t.Skip(err)
	}
	return sdk
}

// mutateSDK returns a temporary copy of the built SDK with the edits.
func mutateSDK(t *testing.T, edits []mutants.Edit) string {
	t.Helper()
	sdk, dir := requireSDK(t), t.TempDir()
	err := errors.Join(
		os.CopyFS(filepath.Join(dir, "dist"), os.DirFS(filepath.Join(sdk, "dist"))),
		os.Symlink(filepath.Join(sdk, "node_modules"), filepath.Join(dir, "node_modules")),
		writeFile(filepath.Join(dir, "package.json"), []byte(`{"type":"module"}`)))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range edits {
		file := filepath.Join(dir, e.File)
		text, err := os.ReadFile(file)
		if err != nil || strings.Count(string(text), e.Old) != 1 {
			t.Fatalf("%s does not have %q once: %v", e.File, e.Old, err)
		}
		if err := writeFile(file, []byte(strings.Replace(string(text), e.Old, e.New, 1))); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestUsage(t *testing.T) {
	for _, args := range [][]string{
		{"--duration", "1ms"}, {"--nodes", "0"}, {"--clients", "51"}, {"--slots", "0"}, {"--cells", "0"}, {"--cells", "3", "--nodes", "4"}, {"--faults", "nonsense"}, {"--no-such"}, {"word"},
	} {
		var out, errs bytes.Buffer
		if code := program(t.Context(), args, &out, &errs); code != exitUsage || errs.Len() == 0 || out.Len() > 0 {
			t.Errorf("%v: exit %d, %q, %q", args, code, out.String(), errs.String())
		}
	}
	var out, errs bytes.Buffer
	if code := program(t.Context(), []string{"--help"}, &out, &errs); code != exitOK || !strings.Contains(errs.String(), "-seed") {
		t.Errorf("--help: exit %d, %s", code, errs.String())
	}
	if code := program(t.Context(), []string{"--node", "/no/such/file", "-q", "--duration", "1s"}, &out, &errs); code != exitFailed {
		t.Errorf("a missing binary: exit %d", code)
	}
}

func TestParse(t *testing.T) {
	o, asJSON, err := parse([]string{"--json", "--faults", "kill,pause", "-q"}, &bytes.Buffer{})
	if err != nil || !asJSON || len(o.kinds) != 2 || o.seed == 0 || o.progress != nil {
		t.Fatalf("%+v %v", o, err)
	}
	if o, _, _ := parse([]string{"--faults", "none"}, &bytes.Buffer{}); len(o.drawPlan()) != 0 {
		t.Error("faults none plans faults")
	}
}

func TestOutcome(t *testing.T) {
	for err, want := range map[error]history.Outcome{
		nil:                       history.OK,
		context.DeadlineExceeded:  history.Unknown,
		errors.New("anything"):    history.Unknown,
		baton.ErrDisplaced:        history.Unknown,
		baton.ErrDeadlineExceeded: history.Unknown,
	} {
		if got := outcome(err); got != want {
			t.Errorf("%v is %s, want %s", err, got, want)
		}
	}
}

func TestElement(t *testing.T) {
	for arg, want := range map[string]string{"a": "a", "a,b": "b", "a,b,c": "c"} {
		if got := element(&history.Op{Arg: arg}); got != want {
			t.Errorf("%s adds %s, want %s", arg, got, want)
		}
	}
}
