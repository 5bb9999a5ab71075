package sim

import (
	"bytes"
	"log/slog"
)

// damageNotes adds a node's log lines about damage to the story, because they say why it has repaired or replaced files.
type damageNotes struct{ m *machine }

func (d damageNotes) Write(line []byte) (int, error) {
	if _, message, _ := bytes.Cut(line, []byte(" msg=")); bytes.Contains(message, []byte("damaged")) {
		d.m.w.note("%s logs %s", d.m.name, bytes.TrimSpace(message))
	}
	return len(line), nil
}

func newDamageLog(m *machine) *slog.Logger {
	return slog.New(slog.NewTextHandler(damageNotes{m}, &slog.HandlerOptions{Level: slog.LevelError}))
}
