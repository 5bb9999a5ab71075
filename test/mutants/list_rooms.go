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
		Name: "move-skips-the-save", Fault: "a move does not wait until the app has saved its memory", Package: "internal/worker/app", Tests: "TestMoveWaitsForTheSave",
		Edits: []Edit{{"internal/worker/app/rooms.go", "	h.serving <- struct{}{}\n	<-h.serving\n", ""}},
	},
	{
		Name: "former-host-commits", Fault: "the call of a tick runs although another app has the room", Package: "internal/worker/app", Tests: "TestReplacedAppHasNoEffect",
		Edits: []Edit{{"internal/worker/app/hosting.go", " && h.token.Load() == token", ""}},
	},
}
