package mutants

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// Runner builds and tests mutants. Most of them share one build of each package. It is safe for concurrent use.
type Runner struct {
	root, dir string
	overlay   string          // of the shared build
	shared    map[string]bool // by the names of mutants
	builds    sync.Map        // from an overlay and a package to a func() (binary string, err error)
	building  sync.Mutex      // concurrent builds would each compile the same packages
}

// NewRunner returns a Runner for the mutants in list. root is the repository's root, and dir an empty directory.
func NewRunner(root, dir string, list []Mutant) (*Runner, error) {
	r, s := &Runner{root: root, dir: dir, shared: map[string]bool{}}, schema{}
	for _, m := range list {
		var err error
		if r.shared[m.Name], err = s.add(root, m); err != nil {
			return nil, err
		}
	}
	files, err := s.files()
	if err == nil {
		r.overlay, err = writeOverlay(dir, "shared", files)
	}
	return r, err
}

// Overlay returns the path of a file for "go build -overlay". The program has m's fault if EnvActive is m's name.
func (r *Runner) Overlay(m Mutant) (string, error) {
	if r.shared[m.Name] || len(m.Edits) == 0 {
		return r.overlay, nil
	}
	return m.Overlay(r.root, r.dir)
}

var failureLine = regexp.MustCompile(`--- FAIL: \S+|panic: .*|fatal error: .*`)

// Test runs the tests of a package with m's fault. pkg is relative to the root, and args are flags such as -test.run.
// It returns the line that reports the first failure, which is empty if all tests pass, and the whole output.
func (r *Runner) Test(m Mutant, pkg string, env []string, args ...string) (failure string, out []byte, err error) {
	overlay, err := r.Overlay(m)
	if err != nil {
		return "", nil, err
	}
	build, _ := r.builds.LoadOrStore([2]string{overlay, pkg}, sync.OnceValues(func() (string, error) { return r.buildTests(overlay, pkg) }))
	binary, err := build.(func() (string, error))()
	if err != nil {
		return "", nil, fmt.Errorf("mutant %s does not build: %w", m.Name, err)
	}
	cmd := exec.Command(binary, append([]string{"-test.failfast", "-test.timeout=10m"}, args...)...)
	cmd.Dir = filepath.Join(r.root, pkg)
	cmd.Env = slices.Concat(cmd.Environ(), env, []string{EnvActive + "=" + m.Name, "BATON_MUTANTS="}) // no mutants of mutants
	cmd.Env = append(cmd.Env, "GOFLAGS="+os.Getenv("GOFLAGS")+" -overlay="+overlay)                   // for the programs that a test builds
	if importsRapid(cmd.Dir) {
		// Without these flags the search for a small example takes half a minute, and
		// the product's own tests would run the example later.
		cmd.Args = append(cmd.Args, "-rapid.shrinktime=0s", "-rapid.nofailfile")
	}
	if out, err = cmd.CombinedOutput(); err == nil {
		return "", out, nil
	}
	line := failureLine.Find(out)
	if line != nil && !bytes.HasPrefix(line, []byte("panic: test timed out")) { // a slow machine catches nothing
		return string(line), out, nil
	}
	return "", out, fmt.Errorf("the tests of mutant %s did not run to their end: %w\n%s", m.Name, err, out)
}

func (r *Runner) buildTests(overlay, pkg string) (binary string, err error) {
	r.building.Lock()
	defer r.building.Unlock()
	binary = overlay + "-" + strings.ReplaceAll(pkg, "/", "-") + ".test"
	cmd := exec.Command("go", "test", "-c", "-o", binary, "-vet=off", "-ldflags=-s -w", "-overlay", overlay, "./"+pkg)
	cmd.Dir = r.root
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w\n%s", err, out)
	}
	return binary, nil
}

// importsRapid reports whether the tests in dir have the flags of pgregory.net/rapid.
func importsRapid(dir string) bool {
	files, _ := filepath.Glob(filepath.Join(dir, "*_test.go"))
	return slices.ContainsFunc(files, func(f string) bool {
		src, err := os.ReadFile(f)
		return err == nil && strings.Contains(string(src), `"pgregory.net/rapid"`)
	})
}
