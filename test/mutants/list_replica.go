package mutants

func init() { All = append(All, replica...) }

// replica takes out the rules by which the owner of a large session reads its local replica.
var replica = []Mutant{
	{
		Name: "replica-ahead-is-read", Fault: "a query reads the keys of a Write whose result has not arrived", Package: "internal/worker", Tests: "TestReplicaIsAhead",
		Edits: []Edit{{"internal/worker/contents.go", "session == nil || session.Change > r.change {", "session == nil {"}},
	},
	{
		Name: "query-older-than-a-push", Fault: "a query reads the state before a push that an event stream has delivered", Package: "internal/worker", Tests: "TestQueryIsNotOlderThanAPush",
		Edits: []Edit{{"internal/worker/read.go", "if s.visible.holdsQueries(q) {", "if false {"}},
	},
	{
		Name: "node-query-older-than-a-push", Fault: "so does a query over HTTP", Package: "internal/worker", Tests: "TestQueryIsNotOlderThanAPush",
		Edits: []Edit{{"internal/worker/visible_commit.go", "if settled == nil {", "if true {"}},
	},
	{
		Name: "own-changes-forgotten", Fault: "an owner drops its changes before its replica has them", Package: "internal/worker", Tests: "TestReplicaIsBehind",
		Edits: []Edit{{"internal/worker/keys.go", "k.dropUpTo(change)\n\tif k.latest", "k.dropUpTo(1 << 63)\n\tif k.latest"}},
	},
	{
		Name: "activation-before-replica", Fault: "a new owner serves a large session from a replica that lacks its last writes", Package: "internal/worker", Tests: "TestReplicaIsBehind",
		Edits: []Edit{{"internal/worker/replica.go", "w.awaitReplica(w.ctx, baseIndex(res))", "w.awaitReplica(w.ctx, 0)"}},
	},
	{
		Name: "own-changes-unbounded", Fault: "an owner whose replica is stuck keeps its changes without a limit", Package: "internal/worker", Tests: "TestReplicaIsFarBehind",
		Edits: []Edit{{"internal/worker/activation.go", "a.recentKeys.bytes >= recentKeysBytesMax", "false"}},
	},
	{
		Name: "outbox-left-in-replica", Fault: "a member does not get the pushes that a partial row has left out", Package: "internal/worker", Tests: "TestMemberGetsTheOutboxOfALargeSession",
		Edits: []Edit{{"internal/worker/push_history.go", "seq = max(seq, out.firstSeq()-1)", "seq = max(seq, out.firstSeqInMemory()-1)"}},
	},
	{
		Name: "evicted-replies-kept", Fault: "a client whose window was evicted gets the replies of that window", Package: "internal/worker", Tests: "TestAttachAfterEviction",
		Edits: []Edit{{"internal/worker/activation.go", "old != nil && old.last == win.last {", "old != nil {"}},
	},
}
