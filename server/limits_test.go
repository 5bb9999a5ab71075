package server

import "testing"

// TestLimitInConfiguration says what becomes of a limit that a node's configuration names.
func TestLimitInConfiguration(t *testing.T) {
	t.Parallel()
	const initial, inForce, other, third = 1, 2, 3, 4
	for name, c := range map[string]struct {
		asked, last, inForce uint64
		remembered, isNew    bool
		want                 limitAction
	}{
		"no flag":                                       {0, other, inForce, true, false, limitHolds},
		"the cluster's own value":                       {inForce, 0, inForce, false, true, limitHolds},
		"the operator changed the flag":                 {other, third, inForce, true, false, limitChanges},
		"the operator added the flag":                   {other, 0, inForce, true, false, limitChanges},
		"the cluster's value was changed since":         {other, other, inForce, true, false, limitIsOlder},
		"a node that an earlier version started":        {other, 0, inForce, false, false, limitIsOlder},
		"a founder names what the first leader did not": {other, 0, initial, false, true, limitChanges},
		"a new node contradicts":                        {other, 0, inForce, false, true, limitClashes},
		"the first node of a restored cluster":          {other, inForce, inForce, true, true, limitChanges},
	} {
		if got := resolveLimit(c.asked, c.last, c.inForce, initial, c.remembered, c.isNew); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}
