package main

import (
	"context"
	"log/slog"
	"os"

	"github.com/baton-cluster/baton/test/jepsen-lite/control"
)

// termRecorder is a log handler that keeps the terms which this process leads. Raft logs the term of the deciding vote, and
// the node logs the term in which it serves. These differ if Raft has counted a vote of an earlier term.
type termRecorder struct {
	slog.Handler
	file string
}

func (h termRecorder) Enabled(context.Context, slog.Level) bool { return true }

func (h termRecorder) WithAttrs(attrs []slog.Attr) slog.Handler {
	return termRecorder{h.Handler.WithAttrs(attrs), h.file}
}

func (h termRecorder) Handle(ctx context.Context, r slog.Record) (err error) {
	if r.Message == "election won" || r.Message == "leading" {
		r.Attrs(func(a slog.Attr) bool {
			if a.Key == "term" {
				err = appendLine(h.file, control.Leadership{Term: a.Value.Uint64(), Process: os.Getpid()})
			}
			return true
		})
	}
	if err != nil || !h.Handler.Enabled(ctx, r.Level) {
		return err
	}
	return h.Handler.Handle(ctx, r)
}
