package env

import "context"

// HangGuard runs calls that may never return, as on a network file system that hangs. Create it with NewHangGuard.
type HangGuard chan struct{}

// NewHangGuard returns a guard with no call in progress.
func NewHangGuard() HangGuard { return make(HangGuard, 1) }

// Run runs call, but returns when ctx ends even if call does not; hangs is then set. Later calls wait for that call, so at
// most one goroutine is left behind.
func (g HangGuard) Run(ctx context.Context, call func() error) (hangs bool, err error) {
	select {
	case g <- struct{}{}:
	case <-ctx.Done():
		return true, ctx.Err()
	}
	done := make(chan error, 1)
	go func() {
		defer func() { <-g }()
		done <- call()
	}()
	select {
	case err := <-done:
		return false, err
	case <-ctx.Done():
		return true, ctx.Err()
	}
}
