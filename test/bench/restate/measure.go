package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"time"
)

const (
	// faultPause is each caller's pause between calls around a fault. Without it, the longest wait
	// would measure the queue of a saturated machine.
	faultPause = 100 * time.Millisecond
	// faultMargin is how long the load runs before and after a fault.
	faultMargin = time.Second
)

// result holds the figures of one system. A duration or rate is 0 if it was not measured.
type result struct {
	name           string
	callsPerSecond float64
	cpuPerCall     cpuTimes
	median, p99    time.Duration
	// deployWait and killWait are the longest latencies around these faults, retries included.
	deployWait, killWait time.Duration
	counts               callCounts
}

// measure starts s, and runs the selected parts. The kill is last, because the node stays down.
func (r *result) measure(ctx context.Context, s system, dir string, o options) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := s.start(ctx, dir); err != nil {
		return err
	}
	l := newLoad(s.endpoints(), o.keys)
	defer func() { r.counts = l.counts() }()
	if err := l.awaitNodes(ctx); err != nil {
		return err
	}
	_, err := l.run(ctx, 0, func(ctx context.Context) error { return sleep(ctx, o.warmup) })
	if err == nil && slices.Contains(o.parts, "speed") {
		err = r.measureSpeed(ctx, s, l, o.duration)
	}
	if d, ok := s.(deployer); ok && err == nil && slices.Contains(o.parts, "deploy") {
		r.deployWait, err = measureFault(ctx, l, d.deploy)
	}
	if err == nil && slices.Contains(o.parts, "kill") {
		r.killWait, err = measureKill(ctx, s, l)
	}
	if c := l.counts(); err == nil && c.lost+c.doubled > 0 {
		err = fmt.Errorf("%d calls were lost, and %d doubled", c.lost, c.doubled)
	}
	return err
}

func (r *result) measureSpeed(ctx context.Context, s system, l *load, duration time.Duration) error {
	var from, to time.Time
	var before, after cpuTimes
	samples, err := l.run(ctx, 0, func(ctx context.Context) error {
		// The first calls all begin at once, so the measurement starts later.
		if err := sleep(ctx, duration/10); err != nil {
			return err
		}
		before, from = readCPUTimes(s.pids()), time.Now()
		err := sleep(ctx, duration)
		after, to = readCPUTimes(s.pids()), time.Now()
		return err
	})
	if err != nil {
		return err
	}
	latencies := sortedLatencies(samples, from, to)
	calls := len(latencies)
	if calls == 0 {
		return fmt.Errorf("no call returned within %s", duration)
	}
	r.callsPerSecond = float64(calls) / to.Sub(from).Seconds()
	r.cpuPerCall = after.perCall(before, calls)
	r.median, r.p99 = latencies[calls/2], latencies[calls*99/100]
	return nil
}

func measureKill(ctx context.Context, s system, l *load) (time.Duration, error) {
	kill, err := s.findLeader(ctx)
	if err != nil {
		return 0, err
	}
	return measureFault(ctx, l, func(context.Context) error { kill(); return nil })
}

// measureFault runs fault under a light load, and returns the longest latency from then on.
func measureFault(ctx context.Context, l *load, fault func(context.Context) error) (time.Duration, error) {
	var from time.Time
	samples, err := l.run(ctx, faultPause, func(ctx context.Context) error {
		if err := sleep(ctx, faultMargin); err != nil {
			return err
		}
		from = time.Now()
		if err := fault(ctx); err != nil {
			return err
		}
		return sleep(ctx, faultMargin)
	})
	if err != nil {
		return 0, err
	}
	return slices.Max(sortedLatencies(samples, from, time.Now())), nil
}

// sortedLatencies returns the latencies of the calls that returned between from and to.
func sortedLatencies(samples []sample, from, to time.Time) (latencies []time.Duration) {
	for _, s := range samples {
		if !s.end.Before(from) && !s.end.After(to) {
			latencies = append(latencies, s.latency)
		}
	}
	slices.Sort(latencies)
	return latencies
}

func sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return ctx.Err()
	}
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
