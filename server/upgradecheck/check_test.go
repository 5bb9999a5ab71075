package upgradecheck

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

type testCluster struct {
	level, build uint32
	audience     string
	verdict      admin.Verdict
}

func (c testCluster) Status(context.Context) (admin.Status, error) {
	return admin.Status{FeatureLevel: c.level, BuildFeatureLevel: c.build}, nil
}

func (c testCluster) Limits(context.Context) (admin.Limits, error) {
	return admin.Limits{Access: admin.AccessRules{wire.RuleAudience: c.audience}}, nil
}

func (testCluster) BackupPolicy(context.Context) (admin.BackupPolicy, error) {
	return admin.BackupPolicy{}, nil
}

func (c testCluster) Verify(context.Context) (admin.Verdict, error) { return c.verdict, nil }

func TestReportNamesEachProblem(t *testing.T) {
	const former, own = wire.FeatureLevel - 1, wire.FeatureLevel
	rules := Rules{{Level: own, Find: func(s Settings) []Problem {
		if s.Limits.Access[wire.RuleAudience] != "" {
			return nil
		}
		return []Problem{{"no audience", "set one"}}
	}}}
	unwell := admin.Verdict{UnreachableCells: []string{"b"}, Unreachable: []string{"n3"}, Violations: []string{"n2 differs"}}
	for _, c := range []struct {
		cluster testCluster
		want    []string
	}{
		{testCluster{level: former, build: former, audience: "shop"}, nil},
		{testCluster{level: former, build: own}, []string{"no audience: set one"}},
		{testCluster{level: own, build: own}, nil},
		{testCluster{level: former, build: former, verdict: unwell}, []string{"cell b", "leave --dead n3", "n2 differs", "no audience"}},
		{testCluster{level: former - 1, build: former - 1}, []string{"stop all nodes"}},
		{testCluster{level: own, build: own + 1}, []string{"newer than this program"}},
	} {
		r, err := Run(t.Context(), c.cluster, rules)
		if err != nil || len(r.Problems) != len(c.want) || r.From != c.cluster.level || r.To != own {
			t.Fatalf("%+v: %+v, %v", c.cluster, r, err)
		}
		for i, want := range c.want {
			if got := fmt.Sprint(r.Problems[i]); !strings.Contains(got, want) {
				t.Errorf("%q lacks %q", got, want)
			}
		}
	}
}
