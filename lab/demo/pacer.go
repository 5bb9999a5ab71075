package demo

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/lab/workload"
)

// CallPacer schedules the calls of one of several clients, so that together they call at a fixed rate.
// A client that is behind schedule calls at once, and the delay counts as latency.
type CallPacer struct {
	due   time.Time
	every time.Duration // interval between this client's calls; 0 means no pacing
}

// NewCallPacer returns the pacer for client i of n, which together make target calls per second from
// begun on. A target of 0 means unlimited.
func NewCallPacer(begun time.Time, target, n, i int) CallPacer {
	if target <= 0 {
		return CallPacer{}
	}
	return CallPacer{
		due:   begun.Add(time.Second * time.Duration(i) / time.Duration(target)),
		every: time.Second * time.Duration(n) / time.Duration(target),
	}
}

// Next blocks until the next call is due, and returns the time at which it was due. ok is false if
// end is reached or ctx ends first.
func (p *CallPacer) Next(ctx context.Context, end time.Time) (due time.Time, ok bool) {
	if p.every == 0 {
		due = time.Now()
		return due, due.Before(end) && ctx.Err() == nil
	}
	due = p.due
	p.due = p.due.Add(p.every)
	if !due.Before(end) {
		return due, false
	}
	if wait := time.Until(due); wait > 0 {
		workload.Sleep(ctx, wait)
	}
	// A call that was due before end but could not start until after end is skipped.
	return due, ctx.Err() == nil && time.Now().Before(end)
}
