package demo

import (
	"context"
	"time"
)

// Pacer says when one client of many is due to call, so that all together call
// at a rate. A client that is late, because an answer took long, calls at once:
// the rate is kept, and the wait counts as latency.
type Pacer struct {
	due   time.Time
	every time.Duration // 0: as soon as there is an answer
}

// NewPacer is for the i-th of n clients. target 0: no rate.
func NewPacer(begun time.Time, target, n, i int) Pacer {
	if target <= 0 {
		return Pacer{}
	}
	return Pacer{
		due:   begun.Add(time.Second * time.Duration(i) / time.Duration(target)),
		every: time.Second * time.Duration(n) / time.Duration(target),
	}
}

// Next blocks until the next call is due, and returns when that was; not ok if
// end or the end of ctx comes first.
func (p *Pacer) Next(ctx context.Context, end time.Time) (due time.Time, ok bool) {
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
		t := time.NewTimer(wait)
		defer t.Stop()
		select {
		case <-t.C:
		case <-ctx.Done():
		}
	}
	// What was due before the end and could not begin before it is left out.
	return due, ctx.Err() == nil && time.Now().Before(end)
}
