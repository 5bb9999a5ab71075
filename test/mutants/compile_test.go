package mutants

import (
	"os/exec"
	"testing"
)

// A rename in the product also breaks the replacement code of mutants. This finds that sooner than TestCaught.
func TestSharedBuildCompiles(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long: make test-long")
	}
	r := newRunner(t)
	for name, shared := range r.shared {
		if !shared {
			t.Logf("%s needs a build of its own", name)
		}
	}
	if out, err := exec.Command("go", "build", "-C", r.root, "-overlay", r.overlay, "./cli").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
