package mutants

func init() { All = append(All, late...) }

var (
	noRounds        = Edit{"cluster/group/forward.go", "if round < from.round {", "if false {"}
	noConditionEdit = Edit{"store/write.go", "return s.Change == c.GetSeen()", "return s.Change == c.GetSeen() || c.GetClient() != nil"}
)

// late takes out the rules that keep a late copy of a refused request from taking effect.
var late = []Mutant{
	{
		// Either rule alone prevents the lost write.
		Name: "late-write-overwrites", Fault: "a late copy of a client's refused Write replaces an acknowledged write", Storm: "late-copies",
		Edits: []Edit{noRounds, noConditionEdit},
	},
	{
		Name: "client-write-unconditional", Fault: "a client's Write does not name the state that it saw", Package: "internal/worker", Tests: "TestLateCopyOfARefusedWrite",
		Edits: []Edit{noConditionEdit},
	},
	{
		Name: "pipelined-write-unconditional", Fault: "a client's second Write in a batch has no condition", Package: "internal/worker", Tests: "TestLateCopyOfARefusedWrite",
		Edits: []Edit{{"store/write.go", "return s.Change == tx.Position()-1", "return s.Change == tx.Position()-1 || c.GetClient() != nil"}},
	},
	{
		Name: "late-batch-enters-log", Fault: "the leader accepts a batch that its sender has repeated since", Package: "cluster/group", Tests: "TestLateCopiesStayOutOfTheLog", Storm: "late-copies",
		Edits: []Edit{noRounds},
	},
	{
		Name: "batch-of-former-term", Fault: "the leader accepts a batch that was meant for an earlier term", Package: "cluster/group", Tests: "TestLateCopiesStayOutOfTheLog",
		Edits: []Edit{{"cluster/group/forward.go", " || r.term != req.GetTerm()", ""}},
	},
	{
		Name: "node-refusal-not-recorded", Fault: "a late copy of a node's refused call takes effect", Package: "internal/worker", Tests: "TestLateCopyOfARefusedNodeCall", Storm: "late-copies",
		Edits: []Edit{{"internal/worker/node_call.go", "r.policy = &resentPolicy", "r.policy = &nodePolicy"}},
	},
	{
		Name: "refusal-before-cancel", Fault: "a client reports a refusal while another copy of the write may take effect", Package: "internal/client", Tests: "TestCopyOfARefusedWriteTakesEffect",
		Edits: []Edit{{"internal/client/responses.go", "if p.readOnly || p.attempt == 1 {", "if true {"}},
	},
	{
		Name: "refused-open-forgotten", Fault: "a late copy of a refused Open opens the session", Package: "store", Tests: "TestRefusedOpenStaysRefused",
		Edits: []Edit{{"store/open.go", "state.Closed.Put(tx, &wire.Closed{", "_ = (&wire.Closed{"}},
	},
	{
		Name: "late-lift", Fault: "a late copy of a LiftRevocation lifts a later revocation", Package: "store", Tests: "TestLateLiftLeavesALaterRevocation",
		Edits: []Edit{{"store/revocation.go", "case v != nil && v.IssuedUs != c.GetIssuedUs():", "case false:"}},
	},
}
