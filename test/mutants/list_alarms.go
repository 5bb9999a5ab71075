package mutants

func init() { All = append(All, alarms...) }

// alarms takes out what makes an alarm take effect once, and in time.
var alarms = []Mutant{
	{
		Name: "alarm-twice", Fault: "the outcome of an alarm's handler is applied again", Package: "store", Tests: "TestAlarmTakesEffectOnce",
		Edits: []Edit{{"store/write.go", "t == nil || t.GetSet() != c.GetTimer().GetSet()", "t != nil && t.GetSet() != c.GetTimer().GetSet()"}},
	},
	{
		Name: "alarm-of-old-owner", Fault: "an alarm's handler takes effect though its node has lost the session", Package: "store", Tests: "TestAlarmTakesEffectOnce",
		Edits: []Edit{{
			"store/write.go", "\ts := findOwnedSession(tx, c, res)\n",
			"\ts := findOwnedSession(tx, c, res)\n\tif c.GetTimer() != nil && s == nil {\n\t\tres.Code = wire.Code_OK\n\t\ts = findSession(tx, c.GetSession(), res)\n\t}\n",
		}},
	},
	{
		Name: "alarm-lost-at-move", Fault: "the next owner does not know the alarms", Package: "internal/worker", Tests: "TestAlarms",
		Edits: []Edit{{"internal/worker/wakeup.go", "s.detachClientsWithoutStream()\n\t\t},", "s.detachClientsWithoutStream()\n\t\t\ts.act.timers = nil\n\t\t},"}},
	},
	{
		Name: "handler-ends-all", Fault: "a handler that ends its process runs again at node after node", Package: "internal/worker", Tests: "TestHandlerThatEndsNodes",
		Edits: []Edit{{"internal/worker/rerun.go", "if g.runs[i].GetLast() {", "if false {"}},
	},
	{
		Name: "guard-counts-ended-run", Fault: "a handler that had returned is blamed for a crash", Package: "internal/worker", Tests: "TestHarmlessHandlersAreNotBlamed",
		Edits: []Edit{{"internal/worker/rerun.go", "{ return r == run }", "{ return false }"}},
	},
	{
		Name: "guard-trusts-one-record", Fault: "a new call that meets one crash is blamed for three", Package: "internal/worker", Tests: "TestHarmlessHandlersAreNotBlamed",
		Edits: []Edit{{"internal/worker/rerun.go", "Last: old}", "Last: true}"}},
	},
	{
		Name: "guard-blames-builtin", Fault: "a built-in method is blamed for crashes", Package: "internal/worker", Tests: "TestHarmlessHandlersAreNotBlamed",
		Edits: []Edit{{"internal/worker/dispatch.go", " && !m.Builtin", ""}},
	},
	{
		Name: "alarm-early", Fault: "an alarm runs as soon as its session is active", Package: "internal/worker", Tests: "TestAlarms",
		Edits: []Edit{{"internal/worker/alarm.go", "(t.GetDueUs()-at)) * time.Microsecond", "(t.GetDueUs()-at))*time.Microsecond - alarmAhead"}},
	},
	{
		Name: "alarm-not-due", Fault: "the log takes the outcome of an alarm that is not due", Package: "store", Tests: "TestAlarmIsNotAppliedEarly",
		Edits: []Edit{{"store/write.go", "case !tx.IsDue(t):", "case false:"}},
	},
	{
		Name: "log-time-of-former-term", Fault: "a node keeps the higher log time of a former leader", Package: "cluster/group", Tests: "TestLogClock",
		Edits: []Edit{{"cluster/group/logtime.go", "case !l.known || term > l.term:", "case !l.known:"}},
	},
	{
		Name: "log-time-not-in-results", Fault: "a follower measures a new leader's deadlines by a former leader's log time", Package: "cluster/group", Tests: "TestResultsBringLogTime",
		Edits: []Edit{{"cluster/group/forward.go", "\tg.logTime.addSample(resp.GetTerm(), resp.GetTimeUs())\n", ""}},
	},
	{
		Name: "log-time-steps-back", Fault: "a new leader continues from the time of the last entry", Package: "cluster", Tests: "TestLogTimeAcrossTransfers",
		Edits: []Edit{{"cluster/group/lead.go", "_, r.baseUS = g.logTime.estimate()", "r.baseUS = uint64(g.logTime.newest.Microseconds())"}},
	},
	{
		Name: "alarm-expires", Fault: "a session expires before its alarm", Package: "store", Tests: "TestAlarmTakesEffectOnce",
		Edits: []Edit{{"store/state/sessions.go", " || s.DueUS() != 0", " || s.DueUS() == DueAlwaysUS"}},
	},
}
