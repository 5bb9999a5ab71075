package main

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/baton-cluster/baton/test/bench/counter"
	"github.com/baton-cluster/baton/test/bench/harness"
)

const (
	// faultRate is the number of each caller's calls a second around a fault. At full load, the longest wait
	// would measure the queue of a saturated machine.
	faultRate = 10
	// faultMargin is how long the load runs before and after a fault.
	faultMargin = time.Second
)

// measure runs the selected parts on the counter. The kill is last, because the node stays down.
func measure(ctx context.Context, o harness.Options, s system) (figures harness.Figures, err error) {
	if err := counter.AwaitEndpoints(ctx, s.endpoints()); err != nil {
		return nil, err
	}
	callers := counter.NewCallers(s.endpoints(), listKeys())
	defer callers.Close()
	if slices.Contains(*parts, "speed") {
		figures, err = o.Measure(ctx, callers.Load(0), withTotal(s.meters()), harness.ClientMeter())
	} else {
		_, err = callers.Load(0).RunFor(ctx, o.WarmUp)
	}
	if err != nil {
		return nil, err
	}
	if d, ok := s.(deployer); ok && slices.Contains(*parts, "deploy") {
		wait, err := measureFault(ctx, callers, d.deploy)
		if err != nil {
			return nil, err
		}
		figures = append(figures, harness.Figure{Name: "deploy_wait_max_us", Value: wait})
	}
	if slices.Contains(*parts, "kill") {
		wait, err := measureKill(ctx, s, callers)
		if err != nil {
			return nil, err
		}
		figures = append(figures, harness.Figure{Name: "kill_wait_max_us", Value: wait})
	}
	if err := callers.CallEach(ctx); err != nil {
		return nil, err
	}
	return append(figures,
		harness.Figure{Name: "calls", Value: float64(callers.Calls.Load())},
		harness.Figure{Name: "retries", Value: float64(callers.Retries.Load())}), nil
}

// listKeys returns a key for each caller.
func listKeys() (keys []string) {
	for i := range *keyCount {
		keys = append(keys, strconv.Itoa(i))
	}
	return keys
}

// withTotal returns a meter that has the figures of all meters, and their sum.
func withTotal(meters []harness.Meter) harness.Meter {
	return func(ctx context.Context) (all harness.Figures, err error) {
		total := harness.Figure{Name: "total_cpu_us"}
		for _, read := range meters {
			figures, err := read(ctx)
			if err != nil {
				return nil, err
			}
			for _, f := range figures {
				total.Value += f.Value
			}
			all = append(all, figures...)
		}
		return append(all, total), nil
	}
}

func measureKill(ctx context.Context, s system, callers *counter.Callers) (waitUS float64, err error) {
	kill, err := s.findLeader(ctx)
	if err != nil {
		return 0, err
	}
	return measureFault(ctx, callers, func(context.Context) error {
		kill()
		return nil
	})
}

// measureFault runs fault under a light load, and returns the longest latency, retries included.
func measureFault(ctx context.Context, callers *counter.Callers, fault func(context.Context) error) (waitUS float64, err error) {
	result, err := callers.Load(faultRate**keyCount).Run(ctx, func(ctx context.Context) error {
		if err := harness.Sleep(ctx, faultMargin); err != nil {
			return err
		}
		if err := fault(ctx); err != nil {
			return err
		}
		return harness.Sleep(ctx, faultMargin)
	})
	return float64(result.Latency.Percentile(100)), err
}
