package main

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/bench/harness"
)

const (
	capacityTime = 2 * time.Second
	// After the overload, half of the capacity is offered for aftermathTime. The last call that fails then shows how long
	// the cluster has needed to recover.
	aftermathTime = 3 * time.Second
)

// measure finds the capacity, and then offers a multiple of it.
func measure(ctx context.Context, o harness.Options, c *callers, b benchmark) (harness.Figures, error) {
	var calls atomic.Int64
	call := func(ctx context.Context) error {
		return b.call(c, ctx, int(calls.Add(1))%len(c.sessions), b.method)
	}
	// On a slow machine, even these few callers may overload the cluster. Only their served calls count.
	closed := harness.Load{Clients: b.clients, Do: func(ctx context.Context, _ int) error {
		err := call(ctx)
		for errors.Is(err, baton.ErrOverloaded) {
			err = call(ctx)
		}
		return err
	}}
	if _, err := closed.RunFor(ctx, o.WarmUp); err != nil {
		return nil, err
	}
	result, err := closed.RunFor(ctx, capacityTime)
	if err != nil {
		return nil, err
	}
	capacity := float64(result.Latency.Count()) / result.Took.Seconds()

	epochs := sumOfEpochs(c.sessions)
	var during, after outcomes
	during.offer(ctx, *factor*capacity, o.Duration, call)
	after.offer(ctx, capacity/2, aftermathTime, call)
	during.calls.Wait()
	after.calls.Wait()

	share := func(n *atomic.Int64) float64 { return float64(n.Load()) / o.Duration.Seconds() / capacity }
	return append(harness.Figures{
		{Name: "served_share", Value: share(&during.served)},
		{Name: "refused_share", Value: share(&during.refused)},
		{Name: "failed_share", Value: share(&during.failed)},
		{Name: "capacity_per_s", Value: capacity},
		{Name: "recovery_us", Value: float64(after.lastFailureUS.Load())},
		{Name: "epochs_added", Value: float64(sumOfEpochs(c.sessions) - epochs)},
	}, during.latency.Figures("served_")...), ctx.Err()
}

// sumOfEpochs grows when a node is fenced, because its sessions get new owners.
func sumOfEpochs(sessions []*baton.Session) (sum uint64) {
	for _, s := range sessions {
		sum += s.Epoch()
	}
	return sum
}

// outcomes counts the calls of one phase.
type outcomes struct {
	calls                   sync.WaitGroup
	served, refused, failed atomic.Int64
	latency                 harness.Histogram
	lastFailureUS           atomic.Int64 // when the call began that was last refused or has last failed
}

// offer begins calls at a rate for a time, however many are in flight. It does not wait for them.
func (o *outcomes) offer(ctx context.Context, perSecond float64, d time.Duration, call func(context.Context) error) {
	began := time.Now()
	for n := 0; ctx.Err() == nil; n++ {
		offset := time.Duration(float64(n) / perSecond * float64(time.Second))
		if offset >= d {
			return
		}
		due := began.Add(offset)
		time.Sleep(time.Until(due))
		o.calls.Go(func() {
			ctx, cancel := context.WithDeadline(ctx, due.Add(*patience))
			defer cancel()
			switch err := call(ctx); {
			case err == nil && ctx.Err() == nil:
				o.served.Add(1)
				o.latency.Record(time.Since(due))
				return
			case errors.Is(err, baton.ErrOverloaded):
				o.refused.Add(1)
			default:
				o.failed.Add(1)
			}
			o.lastFailureUS.Store(offset.Microseconds())
		})
	}
}
