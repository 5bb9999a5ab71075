package mutants

func init() { All = append(All, timeJumps...) }

// timeJumps takes out the rules for jumps of log time (S12).
var timeJumps = []Mutant{
	{
		Name: "jump-by-one-clock", Fault: "log time follows a single wall clock", Package: "test/sim", Tests: "TestOneWrongClockExpiresNothing",
		Edits: []Edit{{"cluster/timekeeper.go", "findAgreement(offsets, len(voters)/2+1)", "findAgreement(offsets, 1)"}},
	},
	{
		Name: "jump-misses-timers", Fault: "the alarm of an active session does not notice a jump", Package: "test/sim", Tests: "TestLongJumpNeedsConfirmation",
		Edits: []Edit{{"internal/worker/worker.go", "case store.EventTimeJumped:\n\t\t\tw.resetTimers()", "case store.EventTimeJumped:"}},
	},
	{
		Name: "jump-forgets-closed", Fault: "a jump drops the records of closed sessions", Package: "store", Tests: "TestJumpForgetsNoClosedSession",
		Edits: []Edit{{"store/state/closed.go", "Clock: table.EntryTime", "Clock: table.LogTime"}},
	},
	{
		Name: "jump-ends-lease-wait", Fault: "a jump ends a restored cluster's wait for former leases", Package: "store", Tests: "TestJumpKeepsTheWaitForFormerLeases",
		Edits: []Edit{{"store/timejump.go", "row.AssignAfterUs += jumpUS", ""}},
	},
}
