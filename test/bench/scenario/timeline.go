package main

import (
	"fmt"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/demo"
)

// Timeline holds the times of a failover's steps, in microseconds since the kill. 0 means unknown.
type Timeline struct {
	SuspectedUS   int64  `json:"suspected_us"`
	PromisesOutUS int64  `json:"promises_out_us"`
	FencedUS      int64  `json:"fenced_us"`
	AssignedUS    int64  `json:"assigned_us"`
	ServedUS      int64  `json:"served_us"`
	Why           string `json:"why,omitempty"`
}

// FindTimeline returns the timeline of the failover that followed the kill of node, from the
// failovers that the leader reports. It is empty if there is no such failover.
func FindTimeline(all []admin.Failover, node string, killed time.Time) (t Timeline) {
	since := func(at time.Time) int64 {
		if at.Before(killed) {
			return 0
		}
		return at.Sub(killed).Microseconds()
	}
	for _, f := range all {
		if f.Node == node && f.FencedAt.After(killed) {
			t = Timeline{
				SuspectedUS: since(f.SuspectedAt), PromisesOutUS: since(f.PromisesOutAt),
				FencedUS: since(f.FencedAt), AssignedUS: since(f.AssignedAt), Why: f.Why,
			}
		}
	}
	return t
}

// String formats the timeline as one line.
func (t Timeline) String() string {
	return fmt.Sprintf(
		"killed 0, suspected %s (%s), promises out %s, fenced %s, assigned %s, served %s",
		demo.FormatMicros(t.SuspectedUS),
		t.Why,
		demo.FormatMicros(t.PromisesOutUS),
		demo.FormatMicros(t.FencedUS),
		demo.FormatMicros(t.AssignedUS),
		demo.FormatMicros(t.ServedUS),
	)
}
