package mutants

func init() { All = append(All, guests...) }

// guests takes out the rules for the calls of pages.
var guests = []Mutant{
	{
		Name: "released-call-runs-again", Fault: "a late copy of a call whose reply was released runs again", Package: "test/sim", Tests: "TestReleasedCallsOfPages",
		Edits: []Edit{
			{"internal/worker/requests.go", "	if r.seq <= win.last || r.seq < win.ack {", "	if r.seq < win.ack {\n		r.prev = win.last\n	} else if r.seq <= win.last {"},
			{"store/call.go", "case seq < w.Ack:", "case false:"},
			{"store/call.go", "case seq <= w.Last:", "case false:"},
		},
	},
	{
		Name: "guest-displaces", Fault: "a page displaces the other clients of its session", Package: "store", Tests: "TestGuests",
		Edits: []Edit{{"store/state/replies.go", "return !s.Shared && !w.Guest }", "return !s.Shared }"}},
	},
	{
		Name: "guest-holds-outbox", Fault: "the outbox waits for a page that gets no pushes", Package: "store", Tests: "TestGuests",
		Edits: []Edit{{"store/call.go", "		if w.Guest {\n", "		if false {\n"}},
	},
	{
		Name: "channel-ignores-credit", Fault: "a page makes a node buffer any amount for a session that does not read", Package: "internal/gateway/web", Tests: "TestSlowChannelHoldsUpNoOther",
		Edits: []Edit{{"internal/gateway/web/channel.go", "<= receiveWindow || c.aborted;", ">= 0;"}},
	},
}
