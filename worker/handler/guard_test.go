package handler

import (
	"log/slog"
	"strings"
	"testing"
	"unicode/utf8"
)

type panickingApp struct{ Application }

func (panickingApp) Freeze(string, Fence) ([]byte, error) { panic("\xff" + strings.Repeat("x", 1<<20)) }

// TestPanicOfAHookIsCommittable, whatever the application panics with.
func TestPanicOfAHookIsCommittable(t *testing.T) {
	g := &Guard{Application: panickingApp{}, Log: slog.New(slog.DiscardHandler)}
	if _, err := g.CallFreezeHook(Fence{}); err == nil || !utf8.ValidString(err.Error()) || len(err.Error()) > 2*ErrorBytesMax {
		t.Fatalf("%.80q", err)
	}
}
