// Package transfer judges the requests to a backup's target by their progress. A request may take any time while its
// bytes move, and is retried or given up when they stop. The package is not a stable API.
//
// Code that moves bytes calls [Progress] with its context. [Retry] repeats one request, [Download] resumes a read at its
// offset, and [Run] bounds work that may block in a system call. The package knows neither buckets nor directories.
package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
)

// Patience is how long a target may be silent before a request fails.
const Patience = time.Minute

// ErrStalled is wrapped by the error of work that was given up because it made no progress.
var ErrStalled = errors.New("no response")

func errStalledFor(d time.Duration) error { return fmt.Errorf("%w for %v", ErrStalled, d) }

type watchKey struct{}

// watch records the last progress of the work under one context.
type watch struct {
	parent *watch // may be nil
	began  time.Time
	last   atomic.Int64 // a time.Duration since began
}

// Watch returns a context that ends, with ErrStalled as its cause, when nobody has called [Progress] with it or with one
// of its children for the given time. The caller must call stop.
func Watch(parent context.Context, silence time.Duration) (ctx context.Context, stop context.CancelCauseFunc) {
	w := &watch{began: time.Now()}
	w.parent, _ = parent.Value(watchKey{}).(*watch)
	ctx, stop = context.WithCancelCause(context.WithValue(parent, watchKey{}, w))
	go func() {
		for left := silence; left > 0; left = silence - (time.Since(w.began) - time.Duration(w.last.Load())) {
			select {
			case <-time.After(left):
			case <-ctx.Done():
				return
			}
		}
		stop(errStalledFor(silence))
	}()
	return ctx, stop
}

// Progress tells each [Watch] around ctx that the work has advanced.
func Progress(ctx context.Context) {
	for w, _ := ctx.Value(watchKey{}).(*watch); w != nil; w = w.parent {
		w.last.Store(int64(time.Since(w.began)))
	}
}

// ProgressWriter returns a writer that discards its input, and calls [Progress] for each write.
func ProgressWriter(ctx context.Context) io.Writer { return progressWriter{ctx} }

type progressWriter struct{ ctx context.Context }

func (w progressWriter) Write(p []byte) (int, error) {
	Progress(w.ctx)
	return len(p), nil
}

// runKey holds the context.CancelCauseFunc of the outermost Run.
type runKey struct{}

// Run calls work, but returns when ctx ends or work has made no progress for [Patience], even if work is blocked in a
// system call, as on a network file system that hangs. After an error, work may therefore still be running.
//
// guard bounds the goroutines that are left behind. So that this bound holds, a Run within another Run only calls work.
func Run(ctx context.Context, guard env.HangGuard, work func(context.Context) error) error {
	if ctx.Value(runKey{}) != nil {
		return work(ctx)
	}
	ctx, stop := Watch(ctx, Patience)
	defer stop(nil)
	_, err := guard.Run(ctx, func() error { return work(context.WithValue(ctx, runKey{}, stop)) })
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// abortRun ends the Run around ctx, if there is one, with the error err.
func abortRun(ctx context.Context, err error) {
	if stop, ok := ctx.Value(runKey{}).(context.CancelCauseFunc); ok {
		stop(err)
	}
}
