package handler

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

func TestPermanentRefusalsAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/errors.md")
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

func TestOwnCodeMayEqualLabel(t *testing.T) {
	for _, code := range []string{"cancelled", "permission_denied", "quota_exceeded", "bad_request", "unknown_method"} {
		err := wire.AppError(code, "")
		if !IsDecision(err) {
			t.Errorf("the application's own %s does not end a step", code)
		}
		if IsDecision(err.WithCause(ErrRefusal)) {
			t.Errorf("a refusal with %s ends a step", code)
		}
	}
}
