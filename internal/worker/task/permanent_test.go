package task

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestPermanentRefusalsAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/errors.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "## Codes that end a task")
	var documented, labels []string
	for _, row := range regexp.MustCompile(`(?m)^\|.*`).FindAllString(section, -1) {
		for _, match := range regexp.MustCompile("`([a-z_]+)`").FindAllStringSubmatch(row, -1) {
			documented = append(documented, match[1])
		}
	}
	for _, code := range PermanentRefusals {
		labels = append(labels, code.Label())
		if code.Retryable() {
			t.Errorf("%s ends a task, although clients retry after it", code.Label())
		}
	}
	slices.Sort(documented)
	slices.Sort(labels)
	if !slices.Equal(documented, labels) {
		t.Errorf("docs/reference/errors.md lists %v, want %v", documented, labels)
	}
}
