package admin

import "testing"

// TestWhyUnhealthy: the nodes that are gone come first, and the advice is one that works.
func TestWhyUnhealthy(t *testing.T) {
	st := Status{Leader: "n1", Nodes: []NodeStatus{
		{Name: "n1", State: "active", Reachable: true, Faults: []Fault{{Message: "no lease"}}}, {Name: "n2"},
	}}
	if got := st.WhyUnhealthy(0); got != "n2 is unreachable (if it will not come back: baton leave --dead n2); n1: no lease" {
		t.Error(got)
	}
	st.Leader = "" // which would have to remove it
	if got := st.WhyUnhealthy(0); got != "no leader; n2 is unreachable (start it, or repair the network to it); n1: no lease" {
		t.Error(got)
	}
}
