package wire

import (
	"os"
	"strings"
	"testing"
)

// TestErrorsAreDocumented compares docs/reference/errors.md with the codes: each has a row,
// and its "again" column says what Retryable returns.
func TestErrorsAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/errors.md")
	if err != nil {
		t.Fatal(err)
	}
	documented := map[string]bool{}
	for line := range strings.Lines(string(page)) {
		cells := strings.Split(line, "|")
		if len(cells) < 5 || !strings.HasPrefix(strings.TrimSpace(cells[1]), "`") {
			continue
		}
		for name := range strings.SplitSeq(cells[1], ",") {
			label := strings.Trim(strings.TrimSpace(name), "`")
			documented[label] = true
			code, ok := CodeNamed(label)
			if !ok {
				t.Errorf("docs/reference/errors.md has %q, which is no code", label)
			} else if again := strings.TrimSpace(cells[2]) == "yes"; again != code.Retryable() {
				t.Errorf("docs/reference/errors.md says again=%v for %s, Retryable is %v", again, label, code.Retryable())
			}
		}
	}
	for n := range Code_name {
		if c := Code(n); c != Code_OK && !documented[c.Label()] {
			t.Errorf("docs/reference/errors.md lacks %s", c.Label())
		}
	}
}
