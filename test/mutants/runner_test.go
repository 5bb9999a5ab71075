package mutants

import (
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"
)

// newRunner returns a Runner for all mutants.
func newRunner(t *testing.T) *Runner {
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	r, err := NewRunner(root, t.TempDir(), All)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestOnlyTheActiveMutantHasAnEffect(t *testing.T) {
	root := t.TempDir()
	err := os.CopyFS(root, fstest.MapFS{
		"go.mod": {Data: []byte("module m\ngo 1.27\n")},
		"m.go": {Data: []byte(`package m
const first = 0
type counter struct{ n int }
func (c *counter) reset() { c.n = first }
func sum(_ bool, list ...int) (n int) {
next:
	for _, v := range list {
		if v < 0 { continue next }
		n += v
	}
	return
}`)},
		"m_test.go": {Data: []byte(`package m
import "testing"
func TestReset(t *testing.T) { c := counter{5}; if c.reset(); c.n != 0 { t.Fail() } }
func TestSum(t *testing.T) { if sum(true, 1, 2) != 3 { t.Fail() } }
func TestNegative(t *testing.T) { if sum(true, -1) != 0 { t.Fail() } }`)},
	})
	if err != nil {
		t.Fatal(err)
	}
	list := []Mutant{
		{Name: "method", Test: "--- FAIL: TestReset", Edits: []Edit{{"m.go", "c.n = first", ""}}},
		{Name: "sign", Test: "--- FAIL: TestSum", Edits: []Edit{{"m.go", "n += v", "n -= v"}}},
		{Name: "condition", Test: "--- FAIL: TestNegative", Edits: []Edit{{"m.go", "v < 0", "false"}}},
		{Name: "harmless", Edits: []Edit{{"m.go", "v < 0", "v <= 0"}}},
		{Name: "constant", Test: "--- FAIL: TestReset", Edits: []Edit{{"m.go", "first = 0", "first = 1"}}},
	}
	r, err := NewRunner(root, t.TempDir(), list)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range list {
		if failure, _, err := r.Test(m, "", nil); failure != m.Test || err != nil || r.shared[m.Name] != (m.Name != "constant") {
			t.Errorf("%s: got %q, %v, want %q; in the shared build: %v", m.Name, failure, err, m.Test, r.shared[m.Name])
		}
	}
}
