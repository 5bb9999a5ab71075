package mutants

func init() { All = append(All, causes...) }

// causes takes out what gives each cause one idempotency key of its own.
var causes = []Mutant{
	{
		Name: "key-of-alarm-retry", Fault: "each retry of an alarm has another key", Package: "test/application", Tests: "TestKeysOutlastRetries",
		Edits: []Edit{{"internal/worker/alarm.go", "seq: state.GetCause()", "seq: t.GetSet()"}},
	},
	{
		Name: "key-of-occurrence", Fault: "all occurrences of a recurring alarm have one key", Package: "test/application", Tests: "TestKeysOutlastRetries",
		Edits: []Edit{{"internal/wire/timer.go", "Cause: s.GetCause() + periods", "Cause: s.GetCause()"}},
	},
	{
		Name: "key-of-later-occurrence", Fault: "after a restore, an occurrence has the key of another", Package: "internal/operator/restore", Tests: "TestRestoredAlarmKeepsItsTimeAndKey",
		Edits: []Edit{{"internal/wire/timer.go", "Cause: s.GetCause() + periods", "Cause: s.GetCause() + 1"}},
	},
	{
		Name: "key-of-restored-task", Fault: "a task has a new key when a restore repeats the alarm that starts it", Package: "internal/worker/handler", Tests: "TestKeysOfTasks",
		Edits: []Edit{{"internal/worker/handler/fence.go", "if !r.IsStored {", "if true {"}},
	},
	{
		Name: "key-of-node-call", Fault: "calls of nodes have the same keys in two restores of one backup", Package: "test/application", Tests: "TestKeysDifferBetweenCauses",
		Edits: []Edit{{"internal/worker/node_call.go", "b.invokeHandler(r, l.client,", "b.invokeHandler(r, l.window,"}},
	},
	{
		Name: "key-of-join", Fault: "a join hook has another key at the next owner", Package: "test/application", Tests: "TestKeysOutlastCrashes",
		Edits: []Edit{{"internal/worker/presence.go", "method: \"OnJoin\", seq: m.Cause,", "method: \"OnJoin\", seq: s.act.change,"}},
	},
	{
		Name: "key-of-new-message", Fault: "new messages have the same keys in two restores of one backup", Package: "test/application", Tests: "TestKeysDifferBetweenCauses",
		Edits: []Edit{{"store/message.go", "m.Cause = hashOfLog(tx)", "m.Cause = xxhash.Sum64(tx.Cells().Row().GetLogId())"}},
	},
	{
		Name: "key-of-forwarded-message", Fault: "a message has another key in each queue", Package: "store", Tests: "TestMessageKeepsItsCause",
		Edits: []Edit{{"store/message.go", "m.Id = tx.AllocateEpoch()\n\tif m.Cause == 0", "m.Id = tx.AllocateEpoch()\n\tif true"}},
	},
}
