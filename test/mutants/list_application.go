package mutants

func init() { All = append(All, application...) }

// application takes out the rules of messages, tasks, alarm retries and shared commits.
var application = []Mutant{
	{
		Name: "message-twice", Fault: "a delivered message stays in the inbox", Package: "test/sim", Tests: "TestBankThroughFaults", Nemesis: "kill",
		Edits: []Edit{
			{"store/message.go", "\t\tstate.Messages.Delete(tx, m)\n\t\tif d.", "\t\tif d."},
			{"store/message.go", "case m.Id < d.GetId():", "case false:"},
		},
	},
	{
		Name: "message-out-of-order", Fault: "the log takes the outcome of a message that is not the first", Package: "store", Tests: "TestMessagesTakeEffectOnceAndInOrder",
		Edits: []Edit{{"store/message.go", "case m.Id < d.GetId():", "case false:"}},
	},
	{
		Name: "message-not-returned", Fault: "a message whose handler failed is dropped", Package: "test/sim", Tests: "TestBankThroughFaults", Nemesis: "migrate",
		Edits: []Edit{{"store/message.go", "if d.GetFailure() != wire.Code_OK {", "if false {"}},
	},
	{
		Name: "message-to-ended-session", Fault: "the messages of a session that ends are not returned", Package: "test/application", Tests: "TestWaitingMessageReturnsWhenItsReceiverEnds",
		Edits: []Edit{{"store/close.go", "\t\treturnMessage(tx, cmp.Or(s.Owner.Worker, firstValidWorker(tx)), m, why, \"the receiver ended before the delivery\")\n", "\t\t_ = cmp.Or(why)\n"}},
	},
	{
		Name: "message-to-later-sender", Fault: "a message returns to a later session with its sender's id", Package: "test/application", Tests: "TestMessageDoesNotReturnToALaterSession",
		Edits: []Edit{{"store/message.go", " && sender.FirstEpoch == m.FromEpoch", ""}},
	},
	{
		Name: "inbox-unbounded", Fault: "one sender can fill an inbox", Package: "test/application", Tests: "TestFullInboxFailsOnlyItsSender",
		Edits: []Edit{{"store/state/messages.go", ".Exceeds(wire.SendsMax, wire.SendBytesMax) &&", ".Exceeds(wire.InboxMax, wire.InboxBytesMax) &&"}},
	},
	{
		Name: "refused-changes-seen", Fault: "a Write takes effect though its handler saw the changes of a refused Write", Package: "test/application", Tests: "TestRefusedCallLeavesNoTraceInASharedCommit",
		Edits: []Edit{{"store/write.go", "return s.Change == tx.Position()-1", "return true"}},
	},
	{
		Name: "delayed-refused-write", Fault: "a delayed copy of a refused Write overwrites later changes", Package: "store", Tests: "TestWriteOfEarlierStateIsRefused",
		Edits: []Edit{{"store/write.go", "return s.Change == c.GetSeen()", "return true"}},
	},
	{
		Name: "report-of-former-attempt", Fault: "the log takes the output of a cancelled attempt", Package: "test/sim", Tests: "TestBankThroughFaults", Nemesis: "slow",
		Edits: []Edit{{"store/state/timers.go", " && attempt.GetToken() == ref.GetToken()", ""}},
	},
	{
		Name: "task-of-lost-runner", Fault: "a task whose node was lost waits for its timeout", Package: "test/application", Tests: "TestTaskWhoseRunnerIsLostAfterAMove", Nemesis: "kill",
		Edits: []Edit{{"store/state/timers.go", " || t.GetAttempt() != nil && !r.IsValidCaller(OwnerOf(t.GetAttempt().GetRunner()))", ""}},
	},
	{
		Name: "output-not-discarded", Fault: "clients keep the output after the checkpoint of a lost attempt", Package: "test/application", Tests: "TestTaskResumesFromItsCheckpoint",
		Edits: []Edit{{"internal/worker/task.go", "if state.GetAttempts() > 1 {", "if false {"}},
	},
	{
		Name: "output-outlives-task", Fault: "a task begins with the output of the one that it replaces", Package: "test/sim", Tests: "TestBankThroughFaults", Nemesis: "kill",
		Edits: []Edit{{"internal/worker/handler/output.go", "if c.GetCancel() {", "if false {"}},
	},
	{
		Name: "cancelled-task-calls", Fault: "the call of a cancelled task takes effect", Package: "test/application", Tests: "TestTaskCallsItsSessionUntilItIsCancelled",
		Edits: []Edit{{"internal/worker/task.go", "call.GetPayload(), call.GetAttempt()", "call.GetPayload(), nil"}},
	},
	{
		Name: "output-overruns-client", Fault: "a task emits faster than its client acknowledges", Package: "test/application", Tests: "TestFastTaskLosesNoOutput",
		Edits: []Edit{{"internal/worker/task_pacing.go", "behind = true", "behind = false"}},
	},
	{
		Name: "alarm-not-retried", Fault: "an alarm that fails is given up at once", Package: "test/sim", Tests: "TestBankThroughFaults", Nemesis: "migrate",
		Edits: []Edit{{"internal/worker/alarm_run.go", "state.GetFailures()+1 < AlarmAttempts && !r.permanent", "false"}},
	},
	{
		Name: "stuck-alarms-hide-others", Fault: "sessions whose alarms hang use up each poll", Package: "test/application", Tests: "TestStuckAlarmsDelayNoOthers",
		Edits: []Edit{{"internal/worker/wakeup.go", "s != nil && s.isActive() {", "s != nil && false {"}},
	},
	{
		Name: "leave-at-failover", Fault: "members leave when the session gets another owner", Package: "test/application", Tests: "TestMemberThatIsLostWithTheOwnerLeaves",
		Edits: []Edit{{"internal/worker/presence.go", " || p.missing[m] != 0", ""}},
	},
}
