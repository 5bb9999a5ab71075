package cli

import (
	"strings"
	"testing"

	"github.com/baton-cluster/baton/admin"
)

func TestStatusBeginsWithItsGravestNewsAndFits(t *testing.T) {
	node := admin.NodeStatus{
		Name: "baton-production-0", ID: strings.Repeat("f", 16), State: "active", Reachable: true, Version: "0.6.0",
		Endpoint: admin.Endpoint{Host: "baton-production-0.baton-production.default.svc.cluster.local", UserPort: 7400},
		Faults:   []admin.Fault{{Message: strings.Repeat("a long explanation ", 20)}},
	}
	st := admin.Status{
		Leader:       node.Name,
		VotesPending: 1,
		FailedWork:   1,
		DiskBudget:   admin.Budget{Used: 1000, Limit: 1000},
		Nodes:        []admin.NodeStatus{node},
	}
	var out strings.Builder
	con := &console{}
	con.Env = func(string) (string, bool) { return "", false }
	con.writeStatus(&out, st, statusColumns, statusColumns)
	if !strings.HasPrefix(out.String(), "not healthy: the disk budget is used up") {
		t.Errorf("the status begins otherwise:\n%s", &out)
	}
	for line := range strings.Lines(out.String()) {
		if len(line) > statusColumns+1 {
			t.Errorf("this line is too long: %s", line)
		}
	}
}
