package memlog

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

var initCluster = &wire.Command{Kind: &wire.Command_InitCluster{InitCluster: &wire.InitCluster{ClusterId: []byte("cluster")}}}

func TestResultsComeBeforeALaggingReplicaHasTheEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, began := New(Config{}), time.Now()
		defer l.Close()
		r := l.NewReplica(time.Second)
		var events []state.Event
		r.Subscribe(func(e []state.Event) { events = append(events, e...) })
		if _, err := l.ProposeWait(t.Context(), initCluster); err != nil || r.Index() != 0 || len(events) != 0 {
			t.Fatalf("the result came with %v at index %d, after the events %v", err, r.Index(), events)
		}
		err := r.CatchUp(t.Context())
		l.Flush()
		if err != nil || time.Since(began) != time.Second || len(events) == 0 {
			t.Fatalf("caught up after %v with %v and the events %v", time.Since(began), err, events)
		}
	})
}

func TestSnapshotReplacesEvents(t *testing.T) {
	l := New(Config{})
	r := l.NewPausedReplica()
	var events []state.Event
	r.Subscribe(func(e []state.Event) { events = append(events, e...) })
	l.Commit(initCluster)
	r.InstallSnapshot()
	l.Close()
	if r.Index() != 1 || !slices.Equal(events, []state.Event{{Kind: state.EventRestored}}) {
		t.Fatalf("at index %d with the events %v", r.Index(), events)
	}
}

func TestFaults(t *testing.T) {
	for name, tc := range map[string]struct {
		fault   Fault
		code    wire.Code
		entries uint64
		takes   time.Duration
	}{
		"delay":        {Delay(time.Minute), wire.Code_OK, 1, time.Minute},
		"refusal":      {Refuse(wire.Code_OVERLOADED), wire.Code_OVERLOADED, 0, 0},
		"lost results": {LoseResults, wire.Code_ALREADY_INITIALISED, 2, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, began := New(Config{}), time.Now()
				defer l.Close()
				l.Inject(Any, tc.fault)
				results, err := l.ProposeWait(t.Context(), initCluster)
				code := wire.CodeOf(err)
				if err == nil {
					code = results[0].GetCode()
				}
				if code != tc.code || l.Index() != tc.entries || time.Since(began) != tc.takes {
					t.Errorf("%v after %v, with %d entries", code, time.Since(began), l.Index())
				}
			})
		})
	}
}

func TestCloseFailsHeldProposals(t *testing.T) {
	l := New(Config{})
	gate := l.Hold(Any)
	var errs []error
	l.Propose([]*wire.Command{initCluster}, func(_ []*wire.Result, err error) { errs = append(errs, err) })
	l.Close()
	gate.Next(t).Apply().Answer()
	l.Flush()
	if len(errs) != 1 || wire.CodeOf(errs[0]) != wire.Code_SHUTTING_DOWN {
		t.Fatalf("the proposer got %v", errs)
	}
}
