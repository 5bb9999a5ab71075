package history

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/test/rig"
)

func second(n int64) time.Time { return time.Unix(n, 0).UTC() }

func TestOutagesAreTheGapsOfAllNodes(t *testing.T) {
	served := excerpt{RecordsGaps: true}
	gap := func(from, to int64) excerpt {
		return excerpt{RecordsGaps: true, Gaps: []period{{second(from), second(to)}}}
	}
	since := excerpt{RecordsGaps: true, Gaps: []period{{second(10), endless}}}
	down := excerpt{RecordsGaps: true, Restarts: []admin.Restart{{StoppedAt: second(5), StartedAt: second(30)}}}
	joined := excerpt{RecordsGaps: true, Restarts: []admin.Restart{{StartedAt: second(50)}}}
	former, formerDown := excerpt{}, excerpt{Restarts: down.Restarts}
	for name, c := range map[string]struct {
		responses []excerpt // of three nodes
		want      string
	}{
		"two nodes are down":               {[]excerpt{gap(10, 20), down, down}, "10+10"},
		"all nodes are down":               {[]excerpt{down, down, down}, "5+25"},
		"one never returns":                {[]excerpt{gap(10, 20), down}, "10+10"},
		"one joins later":                  {[]excerpt{gap(10, 20), down, joined}, "10+10"},
		"it lasts":                         {[]excerpt{since}, "10+90 ongoing"},
		"an election":                      {[]excerpt{gap(10, 11), gap(10, 11), down}, ""},
		"a node was cut off":               {[]excerpt{gap(10, 20), down, served}, ""},
		"a node is cut off":                {[]excerpt{since, served}, ""},
		"the only node to respond was out": {[]excerpt{down}, ""},
		"the cluster is founded":           {[]excerpt{joined, joined, joined}, ""},
		"cut off from nodes of 0.7":        {[]excerpt{gap(10, 20), former, former}, ""},
		"still cut off from nodes of 0.7":  {[]excerpt{since, former, former}, ""},
		"nodes of 0.7 are down":            {[]excerpt{gap(10, 20), formerDown, formerDown}, "10+10"},
		"only nodes of 0.7 respond":        {[]excerpt{former}, ""},
	} {
		nodes, got := []string{"n1", "n2", "n3"}, ""
		for i := range c.responses {
			c.responses[i].Node = nodes[i]
		}
		otherCell := excerpt{Node: "m1", RecordsGaps: true}
		for _, o := range mergeOutages(append(c.responses, otherCell), map[string][]string{"a": nodes, "b": {"m1"}}, second(100)) {
			got += fmt.Sprint(o.At.Unix(), "+", o.TookUS/1e6)
			if o.Ongoing {
				got += " ongoing"
			}
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestGapOutlivesACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startHistory(t.TempDir(), "v1", new([]admin.Failover))
		time.Sleep(time.Minute)
		began := time.Now()
		h.cfg.Vacancies = func() []cluster.Vacancy { return []cluster.Vacancy{{Began: began}} }
		time.Sleep(time.Minute)
		h.endInterval(nil)
		time.Sleep(time.Minute)

		h = New(h.cfg)
		h.cfg.Vacancies = func() []cluster.Vacancy { return nil }
		for _, isOngoing := range []bool{true, false} {
			e, err := h.readExcerpt(excerptRequest{Since: time.Hour, Events: true})
			rig.Must(t, err)
			got := mergeOutages([]excerpt{e}, map[string][]string{"": {"n1"}}, time.Now())
			if len(got) != 1 || !got[0].At.Equal(began) || got[0].TookUS != 120e6 || got[0].Ongoing != isOngoing {
				t.Errorf("%+v", got)
			}
			h.Start()
		}
	})
}

func TestLossIsMergedWithItsReassignment(t *testing.T) {
	record := func(at int64, f admin.FailoverReport) failover {
		f.Node, f.At = "n1", second(at)
		return failover{f, 7}
	}
	prompt := excerpt{Losses: []loss{{record(10, admin.FailoverReport{Sessions: 5, ElectionUS: 1e6}), second(12)}}}
	paused := excerpt{Losses: []loss{{record(2, admin.FailoverReport{Sessions: 5, ElectionUS: 50e6}), second(52)}}}
	leader := excerpt{Failovers: map[uint64]failover{7: record(12, admin.FailoverReport{Sessions: 5, InUse: 2, TookUS: 1e6})}}
	want := record(10, admin.FailoverReport{Sessions: 5, InUse: 2, TookUS: 3e6, ElectionUS: 1e6}).FailoverReport
	if got := mergeFailovers([]excerpt{paused, prompt, leader}); len(got) != 1 || got[0] != want {
		t.Errorf("%+v", got)
	}
	want.InUse, want.TookUS = 0, 0
	if got := mergeFailovers([]excerpt{paused, prompt}); len(got) != 1 || got[0] != want {
		t.Errorf("without the leader's record: %+v", got)
	}
}
