package rig

import (
	"context"
	"errors"
	"testing"
	"time"
)

// Timeout is how long a test waits before it fails as hung. It is no claim about speed.
type Timeout time.Duration

const (
	// DefaultTimeout is enough for real nodes on a busy machine.
	DefaultTimeout = Timeout(2 * time.Minute)
	// ShortTimeout is for tests that start no node, so that make test reports a hang soon.
	ShortTimeout = Timeout(20 * time.Second)
)

// Context returns a context that ends with the test, or after [DefaultTimeout].
func Context(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(DefaultTimeout))
	t.Cleanup(cancel)
	return ctx
}

// Eventually polls until ok returns true. It ends the test after [DefaultTimeout].
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	DefaultTimeout.Eventually(t, what, ok)
}

// Await polls until check returns nil. It ends the test with the last error after [DefaultTimeout].
func Await(t testing.TB, what string, check func() error) {
	t.Helper()
	DefaultTimeout.Await(t, what, check)
}

var errFalse = errors.New("the condition is still false")

// Eventually is the function [Eventually] with another timeout.
func (d Timeout) Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	d.Await(t, what, func() error {
		if !ok() {
			return errFalse
		}
		return nil
	})
}

// Await is the function [Await] with another timeout.
func (d Timeout) Await(t testing.TB, what string, check func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(d))
	defer cancel()
	if err := Poll(ctx, check); err != nil {
		t.Fatalf("waited %v for %s: %v", time.Duration(d), what, err)
	}
}

// Poll calls check until it returns nil. If ctx ends first, Poll returns the last error of check.
// The pauses grow with the wait, so that a short wait ends promptly and a long one costs little.
func Poll(ctx context.Context, check func() error) error {
	const shortest, longest = 100 * time.Microsecond, 250 * time.Millisecond
	began := time.Now()
	for {
		err := check()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(min(shortest+time.Since(began)/16, longest)):
		}
	}
}
