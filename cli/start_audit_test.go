package cli

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestAuditFile(t *testing.T) {
	var output strings.Builder
	dir, log := t.TempDir(), slog.New(slog.NewTextHandler(&output, nil))
	if _, err := newAuditLog(nil, dir, log); err == nil {
		t.Error("a directory is accepted")
	}
	path := filepath.Join(dir, "audit")
	audit, err := newAuditLog(nil, path, log)
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{"before a rotation", "after it"} {
		audit.Info(text)
		if data, _ := os.ReadFile(path); !strings.Contains(string(data), text) {
			t.Errorf("the file has %q, want %q", data, text)
		}
		_ = os.Remove(path)
	}
	_ = os.Remove(dir)
	audit.Info("without a file")
	if !strings.Contains(output.String(), "without a file") {
		t.Errorf("the log output has %q", output.String())
	}
}
