package mutants

func init() { All = append(All, rooms...) }

// rooms are faults in signals, presence and the hosting of rooms.
var rooms = []Mutant{
	{
		Name: "signal-names-any-sender", Fault: "a member chooses the sender of its signal", Package: "internal/worker/room", Tests: "TestSignalsReachTheOthersWithTheirSender",
		Edits: []Edit{{"internal/worker/room/peer.go", "Payload: f.Payload, Tab: p.tab.ID, Identity: p.tab.Identity}", "Payload: f.Payload, Tab: p.tab.ID, Identity: f.Identity}"}},
	},
	{
		Name: "signal-for-one-reaches-all", Fault: "a signal for one member reaches all", Package: "test/paths", Scenario: "signals", Clients: "Go,(Go|TypeScript) page,(Go|TypeScript)", // Python sends no signals
		Edits: []Edit{{"internal/worker/room/feed.go", " && p.tab.Receives(e.To)", ""}},
	},
	{
		Name: "signals-have-no-window", Fault: "signals queue up for a slow receiver", Package: "internal/worker/room", Tests: "TestSlowReceiverGetsTheNewest",
		Edits: []Edit{{"internal/worker/room/feed.go", "return w.sent-w.handled < windowBytes", "return true"}},
	},
	{
		Name: "presence-ends-with-its-stream", Fault: "a presence ends at once when its tab reconnects", Package: "internal/worker/room", Tests: "TestPresenceOutlastsItsStream",
		Edits: []Edit{{"internal/worker/room/presence.go", "case grace == 0 || lingering", "case grace >= 0 || lingering"}},
	},
	{
		Name: "former-stream-ends-presence", Fault: "a tab's former stream ends the presence that its new stream has set", Package: "internal/worker/room", Tests: "TestFormerStreamLeavesThePresenceOfItsTab",
		Edits: []Edit{{"internal/worker/room/presence.go", "		switch v.peer {\n", "		if v.Tab == p.tab.ID {\n			own = v\n		}\n		switch v.peer {\n"}},
	},
	{
		Name: "lingering-presence-is-unbounded", Fault: "a client that attaches in a loop piles up presence", Package: "internal/worker/room", Tests: "TestLingeringPresenceIsBounded",
		Edits: []Edit{{"internal/worker/room/presence.go", "lingering >= lingeringMax", "lingering < 0"}},
	},
	{
		Name: "move-skips-the-save", Fault: "a move does not wait until the app has saved its memory", Package: "internal/worker/app", Tests: "TestMoveWaitsForTheSave",
		Edits: []Edit{{"internal/worker/app/rooms.go", "	if h == nil {\n		return resume, nil", "	if true {\n		return resume, nil"}},
	},
	{
		Name: "caller-drops-a-change-of-memory", Fault: "a caller that gives up makes the node drop a run that has changed the memory", Package: "internal/worker", Tests: "TestProtectedRunOutlastsItsCaller",
		Edits: []Edit{{"internal/worker/caller.go", " || c.protected && why != errNotServed", ""}},
	},
	{
		Name: "neighbour-drops-a-change-of-memory", Fault: "a run on the memory follows a Write that the log may refuse", Package: "internal/worker", Tests: "TestProtectedRunCanBeFirstOfItsBatch",
		Edits: []Edit{{"internal/worker/invoke.go", "first && len(run.before.cmds) > 0", "false"}},
	},
	{
		Name: "replies-drop-a-change-of-memory", Fault: "a client fills its reply cache, so that the log refuses a run on the memory", Package: "internal/worker", Tests: "TestHostedRoomWaitsForAcknowledgements",
		Edits: []Edit{{"internal/worker/ack.go", "s.isHosted() && !r.cancel", "false"}},
	},
	{
		Name: "other-app-changes-a-hosted-session", Fault: "a run goes to another app while the host has unsaved memory", Package: "internal/worker/app", Tests: "TestRoomIsHandedToTheAppThatHasTheHandler",
		Edits: []Edit{{"internal/worker/app/run.go", "!r.pool.admitRun(req, app.conn)", "false"}},
	},
	{
		Name: "save-does-not-wait-for-handler", Fault: "the time for a save passes while it waits for a running handler", Package: "internal/worker/app", Tests: "TestSaveWaitsForTheRunningHandler",
		Edits: []Edit{{"internal/worker/app/hosting.go", "!e.isCalling.Load() && !e.hasCalled.Swap(false)", "true"}},
	},
	{
		Name: "work-waits-for-ever-for-its-handler", Fault: "an alarm whose handler no app has never fails", Package: "internal/worker/app", Tests: "TestWorkWithoutHandlerIsReportedAndThenFails",
		Edits: []Edit{{"internal/worker/app/absences.go", "	return a.isOverdue()", "	return false"}},
	},
	{
		Name: "leave-without-a-join", Fault: "the leave hook runs for a member whose join hook has failed", Package: "test/application", Tests: "TestMemberWhoseJoinFailsDoesNotLeave",
		Edits: []Edit{{"internal/worker/presence.go", "case e.Joining:", "case false:"}},
	},
	{
		Name: "former-host-commits", Fault: "the call of a tick runs although another app has the room", Package: "internal/worker/app", Tests: "TestReplacedAppHasNoEffect",
		Edits: []Edit{{"internal/worker/app/hosting.go", " && h.token.Load() == token", ""}},
	},
}
