package harness

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"
)

// shards is how many histograms the clients share. One for each would take many megabytes, and one for all would be
// a contended lock.
const shards = 16

// ErrDone, as the result of an Operation, ends its client. It is not a failure, and is not counted.
var ErrDone = errors.New("the client has no more work")

// Operation is what a client does again and again. Clients are numbered from 0.
type Operation func(ctx context.Context, client int) error

// Load is a set of clients, each with one operation in flight. The first failure ends it.
type Load struct {
	Clients int
	// Rate is the number of operations a second of all clients together, or 0 for as many as possible. With a rate, a
	// latency counts from the time at which the operation was due.
	Rate int
	Do   Operation
	// Settle, if set, waits for the work that goes on after the operations. Measure counts its costs, but not its time.
	Settle func(context.Context) error
}

// Result holds the latencies of the operations that have succeeded.
type Result struct {
	Latency *Histogram
	Took    time.Duration
}

// Run drives the load until during returns, and then waits for the operations in flight. If during is nil, it runs
// until each client has returned ErrDone. The result is also valid after an error.
func (l Load) Run(ctx context.Context, during func(context.Context) error) (Result, error) {
	group, ctx := errgroup.WithContext(ctx)
	running, stop := context.WithCancel(ctx)
	defer stop()
	var latencies [shards]Histogram
	begun := time.Now()
	for client := range l.Clients {
		group.Go(func() error {
			for n := client; ; n += l.Clients {
				due := l.awaitDue(running, begun, n)
				if running.Err() != nil {
					return ctx.Err()
				}
				err := l.Do(ctx, client)
				if errors.Is(err, ErrDone) {
					return nil
				}
				if err != nil {
					return err
				}
				latencies[client%shards].Record(time.Since(due))
			}
		})
	}
	if during != nil {
		group.Go(func() error {
			err := during(ctx)
			if err == nil {
				stop()
			}
			return err
		})
	}
	err := group.Wait()
	result := Result{Latency: new(Histogram), Took: time.Since(begun)}
	for i := range latencies {
		result.Latency.merge(&latencies[i])
	}
	return result, err
}

// RunFor drives the load for the given time.
func (l Load) RunFor(ctx context.Context, d time.Duration) (Result, error) {
	return l.Run(ctx, func(ctx context.Context) error { return Sleep(ctx, d) })
}

// runAndSettle is RunFor, followed by Settle.
func (l Load) runAndSettle(ctx context.Context, d time.Duration) (Result, error) {
	result, err := l.RunFor(ctx, d)
	if err == nil && l.Settle != nil {
		err = l.Settle(ctx)
	}
	return result, err
}

// Sleep waits for d, or until ctx ends.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Retry calls try until it succeeds, with a delay in between, for at most a minute. It returns the last error.
func Retry(ctx context.Context, delay time.Duration, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		err := try(ctx)
		if err == nil || Sleep(ctx, delay) != nil {
			return err
		}
	}
}

// awaitDue waits until the nth operation of all clients is due, or ctx ends, and returns when it is due.
func (l Load) awaitDue(ctx context.Context, begun time.Time, n int) time.Time {
	if l.Rate <= 0 {
		return time.Now()
	}
	due := begun.Add(time.Second * time.Duration(n) / time.Duration(l.Rate))
	if wait := time.Until(due); wait > 0 {
		_ = Sleep(ctx, wait) // the caller checks ctx
	}
	return due
}
