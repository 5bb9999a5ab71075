package mutants

func init() { All = append(All, turnRules...) }

// turnRules takes out the rules by which a noisy caller leaves the log and the processors to others (P9).
var turnRules = []Mutant{
	{
		Name: "log-is-first-come", Fault: "a small write waits for all large writes", Package: "cluster/group", Tests: "TestLightAndBulkTakeTurns",
		Edits: []Edit{{"cluster/group/queue.go", "u.bulk = u.bulk || chain > lightBytesMax", "_ = chain"}},
	},
	{
		Name: "pipeline-counts-as-light", Fault: "a session sends its bulk as a pipeline of medium writes", Package: "cluster/group", Tests: "TestWhatIsBulk",
		Edits: []Edit{{"cluster/group/queue.go", "chain += g.sizes[u.to]", "chain = g.sizes[u.to]"}},
	},
	{
		Name: "bulk-starves", Fault: "large writes wait for as long as there are small ones", Package: "cluster/group", Tests: "TestWaitingLanesAlternate",
		Edits: []Edit{{"cluster/group/queue.go", "q.bulkTurn = !b.bulk", "q.bulkTurn = false"}},
	},
	{
		Name: "bulk-fills-forwards", Fault: "large writes take all of a follower's calls to the leader", Package: "cluster/group", Tests: "TestLightAndBulkTakeTurns",
		Edits: []Edit{{"cluster/group/proposer.go", "return p.bulkInFlight < p.batches", "return true"}},
	},
	{
		Name: "burst-is-long", Fault: "an idle user does the work of a second at once", Package: "internal/node/admission", Tests: "TestBurstIsShort",
		Edits: []Edit{{"internal/node/admission/limiter.go", "p.perSecond/burstDivisor", "p.perSecond"}},
	},
	{
		Name: "handler-writes-are-free", Fault: "a small call makes a handler write much, at no cost", Package: "server", Tests: "TestHandlerWritesAreCharged",
		Edits: []Edit{{"internal/worker/charge.go", "if extra <= 0 {", "if true {"}},
	},
	{
		Name: "remote-writes-are-free", Fault: "a caller avoids the cost of a handler's writes by calling through another node", Package: "server", Tests: "TestHandlerWritesAreCharged",
		Edits: []Edit{{"internal/node/access/charges.go", "r.pending[node][key] += work", "r.pending[node][key] += 0"}},
	},
	{
		Name: "large-replies-take-all", Fault: "large replies are checked on all processors", Package: "internal/gateway/httpapi", Tests: "TestLargeRepliesShareHalfOfTheProcessors",
		Edits: []Edit{{"internal/gateway/httpapi/checker.go", "if len(reply) > largeReplyBytes {", "if false {"}},
	},
}
