package main

import (
	"fmt"
	"io"
	"text/tabwriter"
	"time"
)

// printResults prints a table with a column for each system, and the ratios if there are two.
func printResults(w io.Writer, results []result) {
	table := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	defer table.Flush()
	for _, r := range results {
		fmt.Fprint(table, "\t", r.name)
	}
	if len(results) == 2 {
		fmt.Fprintf(table, "\t%s / %s", results[0].name, results[1].name)
	}
	fmt.Fprintln(table)

	figure := func(label, format string, value func(result) float64) {
		fmt.Fprint(table, label)
		for _, r := range results {
			if v := value(r); v > 0 {
				fmt.Fprintf(table, "\t"+format, v)
			} else {
				fmt.Fprint(table, "\t-")
			}
		}
		if len(results) == 2 && value(results[0]) > 0 && value(results[1]) > 0 {
			fmt.Fprintf(table, "\t%.3g", value(results[0])/value(results[1]))
		} else {
			fmt.Fprint(table, "\t")
		}
		fmt.Fprintln(table)
	}
	duration := func(label string, value func(result) time.Duration) {
		figure(label, "%.2f ms", func(r result) float64 { return value(r).Seconds() * 1000 })
	}
	count := func(label string, value func(callCounts) int64) {
		fmt.Fprint(table, label)
		for _, r := range results {
			fmt.Fprint(table, "\t", value(r.counts))
		}
		fmt.Fprintln(table, "\t")
	}

	figure("calls a second", "%.0f", func(r result) float64 { return r.callsPerSecond })
	duration("processor time per call", func(r result) time.Duration { return r.cpuPerCall.nodes + r.cpuPerCall.app })
	duration("  nodes and supervisors", func(r result) time.Duration { return r.cpuPerCall.nodes })
	duration("  handlers", func(r result) time.Duration { return r.cpuPerCall.app })
	duration("  not included: this program", func(r result) time.Duration { return r.cpuPerCall.load })
	duration("latency, median", func(r result) time.Duration { return r.median })
	duration("latency, p99", func(r result) time.Duration { return r.p99 })
	duration("longest wait in a deploy of the app", func(r result) time.Duration { return r.deployWait })
	duration("longest wait after kill -9 of a leader", func(r result) time.Duration { return r.killWait })
	count("calls in all parts", func(c callCounts) int64 { return c.calls })
	count("  retries", func(c callCounts) int64 { return c.retries })
	count("  lost", func(c callCounts) int64 { return c.lost })
	count("  doubled", func(c callCounts) int64 { return c.doubled })
}
