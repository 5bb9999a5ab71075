package structure

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// makefiles is what the tests below need to know of the Makefile and of the files that it includes.
type makefiles struct {
	lists map[string][]string // by variable, such as SOAK
	rules map[string]string   // the prerequisites and the recipe of each target
	// suites has the file of each target with a help text, if that is a suite.mk or the target is named test-….
	suites map[string]string
}

var (
	makeList = regexp.MustCompile(`(?m)^([A-Z_]+) *[:+]?= *(.*)$`)
	makeRule = regexp.MustCompile(`(?m)^([a-z-]+):([^#\n]*)(## .*)?\n((?:\t.*\n)*)`)
	makeCall = regexp.MustCompile(`\$\(MAKE\)(.*)`)
)

func readMakefiles(t *testing.T) makefiles {
	paths, err := filepath.Glob("*/*/suite.mk")
	rig.Must(t, err)
	m := makefiles{lists: map[string][]string{}, rules: map[string]string{}, suites: map[string]string{}}
	for _, path := range append(paths, "Makefile", "test/soak.mk") {
		text, err := os.ReadFile(path)
		rig.Must(t, err)
		for _, list := range makeList.FindAllStringSubmatch(string(text), -1) {
			m.lists[list[1]] = append(m.lists[list[1]], strings.Fields(list[2])...)
		}
		for _, rule := range makeRule.FindAllStringSubmatch(string(text), -1) {
			name := rule[1]
			prerequisites, recipe, _ := strings.Cut(m.rules[name], "\n")
			m.rules[name] = prerequisites + rule[2] + "\n" + recipe + rule[4]
			if rule[3] != "" && (filepath.Base(path) == "suite.mk" || strings.HasPrefix(name, "test-")) {
				m.suites[name] = path
			}
		}
	}
	return m
}

// reach returns the rules of the targets, and of all targets that they need or call.
func (m makefiles) reach(targets []string) map[string]string {
	reached := map[string]string{}
	for i := 0; i < len(targets); i++ {
		rule := m.rules[targets[i]]
		if rule == "" || reached[targets[i]] != "" {
			continue
		}
		reached[targets[i]] = rule
		prerequisites, recipe, _ := strings.Cut(rule, "\n")
		targets = append(targets, strings.Fields(prerequisites)...)
		for _, call := range makeCall.FindAllStringSubmatch(recipe, -1) {
			targets = append(targets, strings.Fields(call[1])...)
		}
	}
	return reached
}

// expand replaces the variables in a rule by their text.
func (m makefiles) expand(rule string) string {
	for name, words := range m.lists {
		rule = strings.ReplaceAll(rule, "$("+name+")", strings.Join(words, " "))
	}
	return rule
}

func (m makefiles) isBenchmark(target string) bool {
	return strings.HasPrefix(target, "bench") || slices.Contains(m.lists["BENCHMARKS"], target)
}

var skippedWithout = regexp.MustCompile(`Getenv\("(BATON_\w+)"\) == "".*\{\s+\w+\.Skip`)

// TestEachSuiteHasATier: make check, soak or extended runs each suite. That includes the tests that skip themselves
// without a variable, and the folders of test that "go test ./..." does not run.
func TestEachSuiteHasATier(t *testing.T) {
	t.Chdir(root)
	m := readMakefiles(t)
	run := m.reach(slices.Concat(m.lists["CHECK"], m.lists["SOAK"], m.lists["EXTENDED"]))
	for target, path := range m.suites {
		if run[target] == "" && !m.isBenchmark(target) {
			t.Errorf("%s: the suite %s is in no tier; add it to CHECK, or to a list in test/soak.mk", path, target)
		}
	}

	var recipes string
	for _, rule := range run {
		recipes += m.expand(rule)
	}
	eachTestFile(t, func(path string, source []byte) {
		for _, gate := range skippedWithout.FindAllSubmatch(source, -1) {
			if !strings.Contains(recipes, string(gate[1])+"=") {
				t.Errorf("%s: a test is in no tier, because no suite sets %s", path, gate[1])
			}
		}
	})

	folders, err := os.ReadDir("test")
	rig.Must(t, err)
	for _, folder := range folders {
		dir := filepath.Join("test", folder.Name())
		if folder.IsDir() && !isPackageOfMainModule(dir) && !exists(filepath.Join(dir, "suite.mk")) {
			t.Errorf("%s is in no tier; give it a suite.mk with a target", dir)
		}
	}
}

func TestHelpFitsOneScreen(t *testing.T) {
	const linesMax, columnsMax = 24, 100
	t.Chdir(root)
	cmd := exec.Command("make", "help")
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")} // without the flags of a make that runs this test
	out, err := cmd.Output()
	rig.Must(t, err)
	lines := strings.Split(strings.TrimSuffix(string(out), "\n"), "\n")
	targets := readMakefiles(t).lists["EVERYDAY"]
	if len(lines) != len(targets) || len(lines) > linesMax {
		t.Errorf("make help prints %d lines for %d targets, want one for each and at most %d", len(lines), len(targets), linesMax)
	}
	for _, line := range lines {
		if len(line) > columnsMax {
			t.Errorf("a line of make help has more than %d columns: %s", columnsMax, line)
		}
	}
}

// isPackageOfMainModule reports whether "go test ./..." tests dir, or dir is a library for other tests.
func isPackageOfMainModule(dir string) bool {
	sources, _ := filepath.Glob(filepath.Join(dir, "*.go"))
	tests, _ := filepath.Glob(filepath.Join(dir, "*_test.go"))
	isProgram := exists(filepath.Join(dir, "main.go"))
	return len(sources) > 0 && !exists(filepath.Join(dir, "go.mod")) && (len(tests) > 0 || !isProgram)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// eachTestFile calls visit for each Go file of tests, in all modules.
func eachTestFile(t *testing.T, visit func(path string, source []byte)) {
	rig.Must(t, filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (path == "bin" || d.Name() == "node_modules" || path != "." && strings.HasPrefix(d.Name(), ".")):
			return filepath.SkipDir
		case !strings.HasSuffix(path, "_test.go"):
			return nil
		}
		source, err := os.ReadFile(path)
		if err == nil {
			visit(path, source)
		}
		return err
	}))
}

// nodeStarters are the functions that start a node, or prepare a cluster to start.
var nodeStarters = []string{
	"testcluster.Start", "testcluster.New", "localcluster.New", "localcluster.NewWithProxies",
	"server.Open", "server.Run", "cluster.Open", "cli.Main",
}

// TestQuickTestsStartNoNode keeps make test quick. The test of test/rig/testcluster is its one exception.
func TestQuickTestsStartNoNode(t *testing.T) {
	t.Chdir(root)
	slow := readMakefiles(t).lists["NODE_PACKAGES"]
	for _, dir := range slow {
		if !exists(dir) {
			t.Errorf("NODE_PACKAGES has the package %s, which does not exist", dir)
		}
	}
	eachTestFile(t, func(path string, source []byte) {
		dir := filepath.Dir(path)
		if slices.Contains(slow, "./"+dir) || dir == "test/rig/testcluster" || !inMainModule(dir) {
			return
		}
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, path, source, parser.SkipObjectResolution)
		rig.Must(t, err)
		ast.Inspect(file, func(n ast.Node) bool {
			if fn, ok := n.(*ast.FuncDecl); ok {
				return !strings.HasPrefix(fn.Name.Name, "Benchmark") && !strings.HasPrefix(fn.Name.Name, "Example")
			}
			if name := qualifiedName(n); slices.Contains(nodeStarters, name) {
				t.Errorf(
					"%s: %s starts a node, so the test belongs in make check. Move it to server, or add ./%s to NODE_PACKAGES in the Makefile",
					files.Position(n.Pos()),
					name,
					dir,
				)
			}
			return true
		})
	})
}

// qualifiedName returns the text of a node such as server.Open, and otherwise "".
func qualifiedName(n ast.Node) string {
	if selector, ok := n.(*ast.SelectorExpr); ok {
		if pkg, ok := selector.X.(*ast.Ident); ok {
			return pkg.Name + "." + selector.Sel.Name
		}
	}
	return ""
}

func inMainModule(dir string) bool {
	for ; dir != "."; dir = filepath.Dir(dir) {
		if exists(filepath.Join(dir, "go.mod")) {
			return false
		}
	}
	return true
}
