package mutants

func init() { All = append(All, backend...) }

// backend takes out the checks of the calls and queries of nodes.
var backend = []Mutant{
	{
		Name: "node-call-on-refused", Fault: "a node's call commits although it saw the changes of a refused call", Package: "internal/worker", Tests: "TestNodeCallAfterRefusedCall",
		Edits: []Edit{{"store/write.go", "return s.Change == tx.Position()-1", "return s.Change == tx.Position()-1 || c.GetNode() != nil"}},
	},
	{
		Name: "node-query-unconfirmed", Fault: "a fenced owner answers a node's query", Package: "internal/worker", Tests: "TestNodeQueryOfFencedOwner",
		Edits: []Edit{{"internal/worker/node_query.go", "if err == nil && !q.confirm(ctx, rd) {", "if false {"}},
	},
	{
		Name: "node-call-waits-for-dead", Fault: "a node's call waits for a fenced owner", Package: "batontest", Tests: "TestBackEndFollowsFailover",
		Edits: []Edit{{"internal/worker/backend/retry.go", "watchAfter = 50 * time.Millisecond", "watchAfter = time.Hour"}},
	},
}
