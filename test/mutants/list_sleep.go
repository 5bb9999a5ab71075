package mutants

func init() { All = append(All, sleep...) }

// sleep takes out the rules of sleeping sessions (D6), and of the budgets that count them.
var sleep = []Mutant{
	{
		Name: "sleep-takes-active", Fault: "a session sleeps while a listener reads it under a lease", Package: "internal/worker", Tests: "TestSleepLeavesActiveSessions",
		Edits: []Edit{
			{"internal/worker/sleep.go", "if z.w.findSession(id) == nil {", "if true {"},
			{"internal/worker/sleep.go", "if !src.isIdle(m) {", "if false {"},
			{"internal/worker/sleep.go", "if idle {", "if idle || true {"},
		},
	},
	{
		Name: "sleep-with-message", Fault: "a session sleeps although a message waits for it", Package: "store", Tests: "TestSleepLeavesSessionsThatNeedAnOwner",
		Edits: []Edit{{"store/sleep.go", "case hasMessages &&", "case false && hasMessages &&"}},
	},
	{
		Name: "sleep-with-task", Fault: "a session sleeps while its task runs", Package: "store", Tests: "TestSleepLeavesSessionsThatNeedAnOwner",
		Edits: []Edit{{"store/state/sleep.go", " && s.attempts == 0", ""}},
	},
	{
		Name: "message-does-not-wake", Fault: "a message leaves its receiver asleep", Package: "test/sim", Tests: "TestSleepingSessionsWake",
		Edits: []Edit{{"store/message.go", "tx.Rouse(state.InboxOf(m))", ""}},
	},
	{
		Name: "alarm-does-not-wake", Fault: "the alarm of a sleeping session does not run", Package: "test/sim", Tests: "TestSleepingSessionsWake",
		Edits: []Edit{{"store/state/sleep.go", "if us > nowUS+WakeAheadUS ||", "if us > DueAlwaysUS ||"}},
	},
	{
		Name: "sleeping-is-lost", Fault: "the director assigns sleeping sessions as lost ones", Package: "store", Tests: "TestSleepingSessionIsNotLost",
		Edits: []Edit{{"store/state/sleep.go", "return !o.isNobody() && !r.IsValid(o)", "return !r.IsValid(o)"}},
	},
	{
		Name: "awake-exported-as-asleep", Fault: "a session that has been woken leaves its cell without its owner's consent", Package: "store", Tests: "TestRandomCells",
		Edits: []Edit{{"store/sleep.go", " && !hasLease(tx, s)", ""}},
	},
	{
		Name: "no-disk-budget", Fault: "sessions grow beyond the disk budget", Package: "store", Tests: "TestBudgetsOfSleepingSessionsAndItems",
		Edits: []Edit{{"store/state/budget.go", "if n > 0 && int64(n) > r.diskLeft() {", "if false {"}},
	},
}
