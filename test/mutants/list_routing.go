package mutants

func init() { All = append(All, routingRules...) }

const anyNodeServes = "TestAnyNodeServesAnyCell"

// routingRules takes out the rules by which a node serves the sessions of other cells.
var routingRules = []Mutant{
	{
		Name: "route-runner-gives-up", Fault: "an attempt ends when its session leaves the cell", Package: "server", Tests: anyNodeServes,
		Edits: []Edit{{"internal/worker/task/runner.go", "here && !st.IsCurrentAttempt(", "!st.IsCurrentAttempt("}},
	},
	{
		Name: "route-alarm-changes-key", Fault: "an alarm gets another idempotency key in another cell", Package: "store", Tests: "TestImportConvertsTheTimeInAnAlarmsState",
		Edits: []Edit{{
			"store/state/timers.go", "t.State.ScheduledUs = shift.Apply(table.LogTime, t.State.ScheduledUs)",
			"t.State.ScheduledUs, t.State.Cause = shift.Apply(table.LogTime, t.State.ScheduledUs), 0",
		}},
	},
}
