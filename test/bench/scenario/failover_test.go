package main

import "testing"

// TestFailoverLosesNothing runs a small failover scenario: nodes are killed one at a time, every
// session is served again, each call counts once, and no call is refused.
func TestFailoverLosesNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("starts three nodes")
	}
	told := 0
	for _, standby := range []string{"true", "false"} {
		t.Run("standby "+standby, func(t *testing.T) {
			r := runScenario(t, "failover", "--sessions", "60", "--conns", "6", "--kills", "2", "--machines", "1",
				"--standby="+standby, "--profile", "local", "--think", "50ms", "--json")
			if r.code != exitOK {
				t.Fatalf("exit %d: %s%s", r.code, r.stdout, r.stderr)
			}
			out := r.fields(t)
			for _, k := range []string{"lost", "duplicated", "refused"} {
				if out[k] != 0.0 {
					t.Errorf("%s is %v: %s", k, out[k], r.stdout)
				}
			}
			kills := out["kills"].([]any)
			if len(kills) != 3 {
				t.Fatalf("%d kills", len(kills))
			}
			for _, k := range kills {
				k := k.(map[string]any)
				line := k["timeline"].(map[string]any)
				// A leader reports only what it saw itself: another one may
				// have been elected since.
				fenced, assigned := line["fenced_us"].(float64), line["assigned_us"].(float64)
				whole := fenced > 0 && assigned > 0
				if whole {
					told++
				}
				if k["unserved"] != 0.0 || whole && assigned < fenced {
					t.Errorf("a kill went %v", k)
				}
			}
		})
	}
	if told == 0 {
		t.Error("no kill has the times of its fence and of the new owners")
	}
}

// TestHerdIsServed runs a small herd scenario, with enough clients that their reconnects are
// spread. All must be served again.
func TestHerdIsServed(t *testing.T) {
	if testing.Short() {
		t.Skip("starts three nodes")
	}
	r := runScenario(t, "herd", "--clients", "300", "--profile", "local", "--json")
	if r.code != exitOK {
		t.Fatalf("exit %d: %s%s", r.code, r.stdout, r.stderr)
	}
	out := r.fields(t)
	for _, k := range []string{"unserved", "lost", "duplicated", "refused"} {
		if out[k] != 0.0 {
			t.Errorf("%s is %v: %s", k, out[k], r.stdout)
		}
	}
	a := out["arrivals"].(map[string]any)
	if a["overflown"] != 0.0 || a["waiting_most"].(float64) > a["waiting_max"].(float64) || out["spread_us"] == 0.0 {
		t.Errorf("it was not paced: %s", r.stdout)
	}
}
