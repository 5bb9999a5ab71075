package membership

import (
	"bytes"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
)

// logLinesMax bounds the lines logged per second. Anyone can send garbage to a
// UDP port, and memberlist logs a line for each such packet.
const logLinesMax = 20

// logWriter converts memberlist's log lines to slog records. Errors and
// warnings are logged at info level: an unreachable peer is not a fault of this
// node, and the component that reacts to it logs that itself.
type logWriter struct {
	log   *slog.Logger
	clock env.Clock

	mu      sync.Mutex
	since   time.Duration // start of the current second
	lines   int
	dropped int
}

func (w *logWriter) Write(line []byte) (int, error) {
	level, text := parseLine(line)
	if w.log.Enabled(context.Background(), level) && w.takeRateLimitSlot() {
		w.log.Log(context.Background(), level, text)
	}
	return len(line), nil
}

func (w *logWriter) takeRateLimitSlot() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := w.clock.Now()
	if now-w.since >= time.Second {
		if w.dropped > 0 {
			w.log.Warn("gossip log lines were dropped by the rate limit", "dropped", w.dropped)
		}
		w.since, w.lines, w.dropped = now, 0, 0
	}
	w.lines++
	if w.lines > logLinesMax {
		w.dropped++
		return false
	}
	return true
}

// parseLine reads "[LEVEL] memberlist: text".
func parseLine(line []byte) (slog.Level, string) {
	level := slog.LevelDebug
	text := bytes.TrimSpace(line)
	if tag, rest, ok := bytes.Cut(text, []byte("] ")); ok && len(tag) > 0 && tag[0] == '[' {
		text = bytes.TrimPrefix(rest, []byte("memberlist: "))
		switch string(tag[1:]) {
		case "ERR", "ERROR", "WARN", "INFO":
			level = slog.LevelInfo
		}
	}
	return level, "gossip: " + string(text)
}
