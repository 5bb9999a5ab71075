package operator

import (
	"strings"
	"testing"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/store/state"
)

// TestExpiryOfASession is none while an alarm keeps it, though no client is attached.
func TestExpiryOfASession(t *testing.T) {
	for _, c := range []struct {
		s    state.Summary
		want int64
	}{
		{state.Summary{TTLUS: 60e6, ExpiresUS: 100e6}, 30},
		{state.Summary{TTLUS: 60e6, ExpiresUS: 50e6}, 0},
		{state.Summary{TTLUS: 60e6, DueUS: 100e6}, -1},
		{state.Summary{TTLUS: 60e6, Attached: 1}, -1},
	} {
		if got := (&Operator{}).sessionInfo(c.s, 70e6).ExpiresInS; got != c.want {
			t.Errorf("%+v: expires in %d s, want %d", c.s, got, c.want)
		}
	}
}

// TestTolerance: a cluster that writes is never said to be short of a majority, though
// its nodes are new or have other faults.
func TestTolerance(t *testing.T) {
	for _, c := range []struct {
		healthy, quorum int
		led             bool
		want            int
	}{{3, 2, true, 1}, {0, 2, true, 0}, {1, 2, false, -1}, {2, 2, false, 0}} {
		if got := failureTolerance(c.healthy, c.quorum, c.led); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}

func TestUsedUpBudgetIsUnhealthy(t *testing.T) {
	for used, want := range map[uint64]bool{0: true, 990: true, 991: false, 2000: false} {
		budget := admin.Budget{Used: used, Limit: 1000}
		for name, st := range map[string]admin.Status{"Redis budget": {Healthy: true, RedisBudget: budget}, "disk budget": {Healthy: true, DiskBudget: budget}} {
			addDiskFaults(&st)
			if isNamed := strings.Contains(st.WhyUnhealthy(0), name); st.Healthy != want || isNamed == want {
				t.Errorf("with %d of 1000 bytes of the %s, healthy is %v: %s", used, name, st.Healthy, st.WhyUnhealthy(0))
			}
		}
	}
}
