package cli

import (
	"context"
	"errors"
	"io"
)

// errInterrupted is the error of a command that a signal has ended while no request to a cluster was under way.
var errInterrupted = localError{errors.New("interrupted")}

// untilInterrupted calls fn, which may block in a system call or ignore ctx. When ctx ends it returns at
// once, and leaves fn to the end of the process. The caller must not read what fn writes after an error.
func untilInterrupted(ctx context.Context, fn func() error) error {
	done := make(chan error, 1)
	go func() { done <- fn() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return endOf(ctx)
	}
}

// endOf returns the error for a context that has ended.
func endOf(ctx context.Context) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return errInterrupted
	}
	return ctx.Err()
}

// readUntilInterrupted returns a reader of r that fails when ctx ends, even while a read of r blocks. The caller closes it.
func readUntilInterrupted(ctx context.Context, r io.Reader) io.ReadCloser {
	out, in := io.Pipe()
	go func() {
		defer context.AfterFunc(ctx, func() { in.CloseWithError(endOf(ctx)) })()
		_, err := io.Copy(in, r)
		in.CloseWithError(err)
	}()
	return out
}
