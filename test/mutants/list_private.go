package mutants

func init() { All = append(All, privatePushes...) }

// privatePushes takes out the rules for pushes to one member or tab (P5, P7).
var privatePushes = []Mutant{
	{
		Name: "private-push-stored-for-all", Fault: "a private push that the next owner reads from the replica reaches all clients", Storm: "crash",
		Edits: []Edit{{"store/write.go", "tx.Push(s, payload, c.RecipientOf(i))", "tx.Push(s, payload, c.RecipientOf(i)[:0])"}},
	},
	{
		Name: "private-push-sent-to-all", Fault: "an owner sends a private push to all its clients", Package: "test/sim", Tests: "TestPrivatePushesWhileAway",
		Scenario: "private pushes", Clients: "Go page",
		Edits: []Edit{{"internal/worker/push.go", `to != "" && !att.authenticatedTab().Receives(to)`, `to != "" && false`}},
	},
	{
		Name: "private-push-streamed-to-all", Fault: "an event stream has the private pushes of others", Package: "test/paths", Tests: "TestPaths",
		Scenario: "private pushes", Clients: "HTTP",
		Edits: []Edit{{"internal/gateway/httpapi/pushes.go", "if p.who.tab.Receives(push.GetRecipient()) {", "if true {"}},
	},
	{
		Name: "hidden-push-is-gap", Fault: "a member that returns is told of a gap for the pushes of others", Package: "test/sim", Tests: "TestPrivatePushesWhileAway",
		Edits: []Edit{{"internal/worker/push_history.go", "if att.listens || att.guest || att.fresh {", "if true {"}},
	},
	{
		Name: "lost-push-is-hidden", Fault: "a member that returns is told of no gap for its own lost push", Package: "test/sim", Tests: "TestPrivatePushesWhileAway",
		Edits: []Edit{{"internal/worker/push_history.go", " || att.authenticatedTab().Receives(pushes[0].GetRecipient()) {", " {"}},
	},
	{
		Name: "identity-is-tab", Fault: "a user who is named like an anonymous tab gets its pushes", Package: "test/application", Tests: "TestPrivatePushes",
		Edits: []Edit{{"internal/wire/member.go", "recipient == t.MemberID()", "recipient == t.MemberID() || recipient == t.Identity"}},
	},
}
