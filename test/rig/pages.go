package rig

import (
	"os"
	"strings"
	"testing"
)

// GeneratedPart fails the test unless text is the part of a Markdown file that follows the line "<!-- generated: NAME -->", up to
// the line "<!-- /generated -->". With WRITE_GOLDEN=1, as in `make generate`, it writes that part instead.
func GeneratedPart(t testing.TB, path, name, text string) {
	t.Helper()
	begin, end := "<!-- generated: "+name+" -->\n", "<!-- /generated -->\n"
	page, err := os.ReadFile(path)
	Must(t, err)
	before, rest, _ := strings.Cut(string(page), begin)
	old, after, isMarked := strings.Cut(rest, end)
	text = "\n" + strings.TrimSpace(text) + "\n\n"
	switch {
	case !isMarked:
		t.Errorf("%s lacks the marks of its part %q", path, name)
	case old == text:
	case os.Getenv("WRITE_GOLDEN") != "":
		Must(t, os.WriteFile(path, []byte(before+begin+text+end+after), 0o644))
	default:
		t.Errorf("the part %q of %s is stale: run make generate", name, path)
	}
}

// PageStates fails the test for each phrase that a file lacks. It holds the figures of handwritten text to their constants.
func PageStates(t testing.TB, path string, phrases ...string) {
	t.Helper()
	page, err := os.ReadFile(path)
	Must(t, err)
	for _, phrase := range phrases {
		if !strings.Contains(string(page), phrase) {
			t.Errorf("%s does not say %q", path, phrase)
		}
	}
}

// TableRow returns a line of a Markdown table. Each run of white space in a cell becomes one space.
func TableRow(cells ...string) string {
	row := "|"
	for _, cell := range cells {
		row += " " + strings.ReplaceAll(strings.Join(strings.Fields(cell), " "), "|", `\|`) + " |"
	}
	return row + "\n"
}

// TableHead returns the first two lines of a Markdown table.
func TableHead(titles ...string) string {
	return TableRow(titles...) + strings.Repeat("|---", len(titles)) + "|\n"
}

// CodeList returns names as Markdown code, with commas between them.
func CodeList(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return "`" + strings.Join(names, "`, `") + "`"
}
