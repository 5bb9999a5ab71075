package sim

import (
	"bytes"
	"log/slog"
	"regexp"
)

// explanatory matches the log lines that say why a node has replaced files, or has given up a handler, its sessions or
// its leadership.
var explanatory = regexp.MustCompile(
	`damaged|does not run again|is cut off|is behind|hands? over|transfers? leadership|fencing a worker|no longer leading`,
)

// storyLog adds such lines of a node's log to the story of a run.
type storyLog struct{ m *machine }

func (l storyLog) Write(line []byte) (int, error) {
	if _, message, _ := bytes.Cut(line, []byte(" msg=")); explanatory.Match(message) {
		l.m.w.note("%s logs %s", l.m.name, bytes.TrimSpace(message))
	}
	return len(line), nil
}

func newStoryLog(m *machine) *slog.Logger {
	return slog.New(slog.NewTextHandler(storyLog{m}, &slog.HandlerOptions{Level: slog.LevelWarn}))
}
