package group

import (
	"log/slog"
	"strings"
	"testing"
)

// TestRaftIsQuietInRestarts: an operator who restarts a node reads no warning about it.
func TestRaftIsQuietInRestarts(t *testing.T) {
	var log strings.Builder
	l := newLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn})))
	l.Error("failed to flush response", "error", "broken pipe")
	l.Error("failed to get log", "index", 1, "error", "log not found")
	if log.Len() > 0 {
		t.Errorf("logged %s", &log)
	}
	l.Error("failed to take a snapshot")
	if log.Len() == 0 {
		t.Error("other errors are not logged")
	}
}
