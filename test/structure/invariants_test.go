package structure

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/baton-cluster/baton/test/rig"
)

const invariantsPage = "test/INVARIANTS.md"

var (
	// promiseItem matches the start of a promise in ARCHITECTURE.md, such as "- **P1 One owner.**".
	promiseItem = regexp.MustCompile(`(?m)^- \*\*(P\d+) `)
	// invariantRow matches a table row that begins with a label. It captures the row's first and third cell.
	invariantRow = regexp.MustCompile(`(?m)^\| ([A-Z]\d[^|]*) \|[^|]*\|([^|]*)\|`)
	// labelRange matches one label, such as "M1", or a range, such as "S1 to S15".
	labelRange = regexp.MustCompile(`([A-Z])(\d+)(?: to [A-Z](\d+))?`)
)

// TestInvariantsHaveTests checks that invariantsPage names a test for each promise and invariant of ARCHITECTURE.md,
// and that each of those tests exists.
func TestInvariantsHaveTests(t *testing.T) {
	for _, problem := range checkInvariantRows(t, os.DirFS(root)) {
		t.Errorf("%s: %s", invariantsPage, problem)
	}
}

func TestBadInvariantRowsAreFound(t *testing.T) {
	got := checkInvariantRows(t, fstest.MapFS{
		"ARCHITECTURE.md": {Data: []byte("- **P1 One owner.**\n\n| M1, S1 to S3 | the state | store |\n")},
		invariantsPage: {Data: []byte("| M1 | empty | |\n" +
			"| S1 | good | `a/b.TestOne` | `a-mutant` |\n" +
			"| S2 | renamed | `a/b.TestOne`, `a/b.TestOn` |\n" +
			"| S4 | unknown | `a/b.TestOne` |\n")},
		"a/b/b_test.go": {Data: []byte("package b\n\nfunc TestOne(t *testing.T) {}\n")},
	})
	want := []string{
		"M1 names no test",
		"P1 has no row",
		"S2 names a/b.TestOn, which does not exist",
		"S3 has no row",
		"S4 is not in ARCHITECTURE.md",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// checkInvariantRows returns what is wrong with the rows of invariantsPage, sorted by label.
func checkInvariantRows(t *testing.T, tree fs.FS) []string {
	var problems []string
	labels := listInvariants(t, readText(t, tree, "ARCHITECTURE.md"))
	hasRow := map[string]bool{}
	for _, row := range invariantRow.FindAllStringSubmatch(readText(t, tree, invariantsPage), -1) {
		label := row[1]
		hasRow[label] = true
		if !slices.Contains(labels, label) {
			problems = append(problems, label+" is not in ARCHITECTURE.md")
		}
		spans := codeSpan.FindAllString(row[2], -1)
		if len(spans) == 0 {
			problems = append(problems, label+" names no test")
		}
		for _, span := range spans {
			if name := strings.Trim(span, "`"); !hasTest(t, tree, name) {
				problems = append(problems, fmt.Sprintf("%s names %s, which does not exist", label, name))
			}
		}
	}
	for _, label := range labels {
		if !hasRow[label] {
			problems = append(problems, label+" has no row")
		}
	}
	slices.Sort(problems)
	return problems
}

// listInvariants returns the labels of the promises and invariants in the text of ARCHITECTURE.md.
func listInvariants(t *testing.T, text string) []string {
	var labels []string
	for _, promise := range promiseItem.FindAllStringSubmatch(text, -1) {
		labels = append(labels, promise[1])
	}
	for _, row := range invariantRow.FindAllStringSubmatch(text, -1) {
		for _, m := range labelRange.FindAllStringSubmatch(row[1], -1) {
			first, err := strconv.Atoi(m[2])
			rig.Must(t, err)
			last, err := strconv.Atoi(cmp.Or(m[3], m[2]))
			rig.Must(t, err)
			for n := first; n <= last; n++ {
				labels = append(labels, m[1]+strconv.Itoa(n))
			}
		}
	}
	return labels
}

// hasTest reports whether a test exists. Its name has a folder and a function, such as "test/explore.TestScenarios".
func hasTest(t *testing.T, tree fs.FS, name string) bool {
	folder, function, _ := strings.Cut(name, ".")
	files, err := fs.Glob(tree, folder+"/*_test.go")
	rig.Must(t, err)
	return slices.ContainsFunc(files, func(file string) bool {
		return strings.Contains(readText(t, tree, file), "\nfunc "+function+"(t *testing.T)")
	})
}

func readText(t *testing.T, tree fs.FS, name string) string {
	data, err := fs.ReadFile(tree, name)
	rig.Must(t, err)
	return string(data)
}
