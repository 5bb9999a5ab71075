// Package steady keeps a server from blocking on its log output. A log often
// goes through a pipe to a container engine or a service manager. If that
// reader hangs, every goroutine that logs would hang too, and on a leader that
// stalls the whole cluster.
package steady

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"time"
)

// writeTimeout is how long a caller waits for its line to be written. After
// that, further lines are dropped until the write returns.
const writeTimeout = time.Second

// writeGate serializes writes, and drops lines while a write hangs.
type writeGate struct {
	// turn holds a value while a caller writes. Unlike a mutex, it lets the virtual time of tests pass for those that wait.
	turn chan struct{}
	hung chan struct{} // closed when the hung write returns; nil if there is none
	lost int           // lines dropped since the last write
}

func newWriteGate() *writeGate { return &writeGate{turn: make(chan struct{}, 1)} }

// runWrite calls write on a new goroutine, and waits for at most writeTimeout.
// write gets the number of lines that were dropped before it. While an earlier
// write hangs, runWrite drops the line.
func (g *writeGate) runWrite(write func(lost int)) {
	g.turn <- struct{}{}
	defer func() { <-g.turn }()
	select {
	case <-g.hung:
		g.hung = nil
	default:
		if g.hung != nil {
			g.lost++
			return
		}
	}
	done, lost := make(chan struct{}), g.lost
	g.lost = 0
	go func() {
		defer close(done)
		write(lost)
	}()
	timer := time.NewTimer(writeTimeout)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
		g.hung = done
	}
}

type writer struct {
	to   io.Writer
	gate *writeGate
}

// Writer returns a writer to w that neither hangs nor fails.
func Writer(w io.Writer) io.Writer { return &writer{w, newWriteGate()} }

func (w *writer) Write(b []byte) (int, error) {
	kept := bytes.Clone(b) // the caller may reuse b before it is written
	w.gate.runWrite(func(int) { _, _ = w.to.Write(kept) })
	return len(b), nil
}

type handler struct {
	slog.Handler
	gate *writeGate
}

// Handler returns a handler that passes records to h, and drops them while h
// hangs. It logs how many records were dropped.
func Handler(h slog.Handler) slog.Handler {
	if _, ok := h.(handler); ok {
		return h
	}
	return handler{h, newWriteGate()}
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	ctx = context.WithoutCancel(ctx)
	h.gate.runWrite(func(lost int) {
		if lost > 0 {
			missing := slog.NewRecord(r.Time, slog.LevelWarn, "the reader of this log hung, and records are missing", 0)
			missing.AddAttrs(slog.Int("records", lost))
			_ = h.Handler.Handle(ctx, missing)
		}
		_ = h.Handler.Handle(ctx, r)
	})
	return nil
}

func (h handler) WithAttrs(a []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(a), h.gate}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.Handler.WithGroup(name), h.gate}
}
