package main

import (
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
)

func TestTimelineOf(t *testing.T) {
	killed := time.Unix(100, 0)
	at := func(ms int) time.Time { return killed.Add(time.Duration(ms) * time.Millisecond) }
	all := []admin.Failover{
		{Node: "n1", FencedAt: at(-5000), SuspectedAt: at(-6000)}, // an earlier one
		{Node: "n2", FencedAt: at(900)},
		{Node: "n1", SuspectedAt: at(-1), PromisesOutAt: at(980), FencedAt: at(990), AssignedAt: at(1000), Why: "w"},
	}
	want := Timeline{PromisesOutUS: 980_000, FencedUS: 990_000, AssignedUS: 1_000_000, Why: "w"}
	if got := FindTimeline(all, "n1", killed); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
