package demo

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/baton-cluster/baton/test/mutants"
)

// buildWith builds the product with some of its text replaced, through an overlay:
// the source itself, and so the product, knows nothing of it.
func buildWith(t *testing.T, m mutants.Mutant) string {
	t.Helper()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	overlay, err := m.Overlay(root, dir)
	if err != nil {
		t.Fatal(err)
	}
	bin := filepath.Join(dir, m.Name)
	cmd := exec.Command("go", "build", "-overlay", overlay, "-o", bin, "./cmd/baton")
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("building %s: %v\n%s", m.Name, err, out)
	}
	return bin
}

func runDemo(t *testing.T, bin string) Result {
	t.Helper()
	// The command line of the mutant itself runs the demo, so the test sees its exit code.
	var stderr bytes.Buffer
	cmd := exec.Command(
		bin,
		"demo",
		"--json",
		"-q",
		"--duration",
		"30s",
		"--rolling-restart=false",
		"--min-acked",
		"1000",
		"--min-pivots",
		"20",
	)
	cmd.Stderr = &stderr
	stdout, runErr := cmd.Output()
	var d Result
	if err := json.Unmarshal(stdout, &d); err != nil {
		t.Fatalf("%v: %v: %s%s", runErr, err, stdout, &stderr)
	}
	const exitViolation = 5
	if code := cmd.ProcessState.ExitCode(); d.OK != (code == 0) || !d.OK && code != exitViolation {
		t.Fatalf("exit code %d, ok is %v", code, d.OK)
	}
	t.Logf(
		"lost %d, duplicated %d, double owned %d, stale reads %d, refused %d: %v",
		d.Lost,
		d.Duplicated,
		d.DoubleOwned,
		d.StaleReads,
		d.Refused,
		d.Violations,
	)
	return d
}

// TestDemoFindsMutants: with one rule of exactly-once or of single ownership
// taken out of the nodes, the demo exits 5, and its counts say so. The rule is
// taken out where it is needed often, for what the demo breaks hits by chance; with
// the rule the demo passes there, and as the product is, it passes in `make demo`.
func TestDemoFindsMutants(t *testing.T) {
	if os.Getenv(mutants.EnvRun) == "" || raceDetector {
		t.Skip("builds and runs clusters for minutes: make mutants-jepsen")
	}
	for name, tt := range map[string]struct {
		circumstance []mutants.Edit
		complaints   func(Result) int
	}{
		"dedup":       {mutants.LostAnswers, func(d Result) int { return d.Duplicated }},
		"stale-owner": {mutants.LateNews, func(d Result) int { return d.DoubleOwned }},
	} {
		t.Run(name, func(t *testing.T) {
			m, ok := mutants.Find(name)
			if !ok {
				t.Fatalf("there is no mutant %s", name)
			}
			if !m.IsSelected() || mutants.AreSwitchedOff() {
				t.Skip("the mutant is not selected")
			}
			if d := runDemo(t, buildWith(t, m.In(tt.circumstance))); tt.complaints(d) == 0 {
				t.Errorf("the demo did not find %s", name)
			}
			if d := runDemo(t, buildWith(t, mutants.Mutant{Name: "sound"}.In(tt.circumstance))); !d.OK {
				t.Errorf("where %s is tried, the product does not pass", name)
			}
		})
	}
}
