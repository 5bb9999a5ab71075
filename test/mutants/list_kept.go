package mutants

func init() { All = append(All, keptFailures...) }

// keptFailures takes out what keeps the work that no handler has applied.
var keptFailures = []Mutant{
	{
		Name: "failed-result-dropped", Fault: "a result or alarm that no hook takes is dropped", Package: "test/application", Tests: "TestBadDeployLosesNothing",
		Edits: []Edit{{"internal/worker/alarm_run.go", "return setAlarmAgain(id, state, keptUS)", "return nil"}},
	},
	{
		Name: "result-counts-twice", Fault: "a result must fit beside its stored copy", Package: "test/application", Tests: "TestResultFitsInsteadOfItsCopy",
		Edits: []Edit{{"internal/worker/handler/overlay.go", "o.bytes -= state.TimerBytes(t)", "_ = t"}},
	},
	{
		Name: "failure-needs-room", Fault: "a full session cannot record a failure", Package: "test/application", Tests: "TestResultFitsInsteadOfItsCopy",
		Edits: []Edit{{"store/write.go", "!recordsFailureOnly(c, bytes)", "true"}},
	},
	{
		Name: "kept-failure-has-new-key", Fault: "an operator's retry has another idempotency key", Package: "test/application", Tests: "TestBadDeployLosesNothing",
		Edits: []Edit{{"internal/worker/kept.go", "tx.SetCause(client, kept.GetCause())", "tx.SetCause(client, tx.Fence().Seq)"}},
	},
	{
		Name: "returned-message-dropped", Fault: "a message whose hook fails is dropped once 64 are kept", Package: "test/application", Tests: "TestReturnedMessagesAreKept",
		Edits: []Edit{{"internal/worker/message.go", "case isMissingHook(reply) && keep == nil:", "case keep == nil:"}},
	},
	{
		Name: "returned-message-needs-room", Fault: "a returned message is dropped if its session has no room to keep it", Package: "internal/worker", Tests: "TestReturnedMessageWaitsForRoom",
		Edits: []Edit{{"internal/worker/message.go", "case isMissingHook(reply) && keep == nil:", "case isMissingHook(reply) && (keep == nil || r.refusal != nil):"}},
	},
}
