package mutants

func init() { All = append(All, former...) }

// former takes out what copes with connections to processes that are no more.
var former = []Mutant{
	{
		Name: "warm-once", Fault: "a client that is called to a node over a connection to its former process does not come", Package: "internal/client", Tests: "TestWarmIsTriedAgain",
		Edits: []Edit{{"internal/client/frames.go", "case r == m.warm && dialled && m.retryWarm():", "case r == m.warm && false:"}},
	},
	{
		Name: "suspicion-outlives", Fault: "a client shuns a node for what its former process did not answer", Package: "internal/client", Tests: "TestRestartedOwnerIsTrusted",
		Edits: []Edit{{"internal/client/frames.go", "if m.state.wasAttached() && epoch > max(m.epoch, m.trusted) {", "if m.state.wasAttached() && epoch > max(m.epoch, m.trusted) && false {"}},
	},
	{
		Name: "relay-final", Fault: "a relay takes its own connection to a former process for the target's answer", Package: "rpcnet", Tests: "TestRelayToAFormerProcess",
		Edits: []Edit{{"rpcnet/relay.go", "				code = wire.Code_RETRY\n", "				code = wire.Code_UNAVAILABLE\n"}},
	},
	{
		Name: "successor-by-id", Fault: "clients do not learn their successor's new address", Package: "internal/worker", Tests: "TestClientsAreToldOfTheirSuccessor",
		Edits: []Edit{{"internal/worker/successor.go", "return endpoint{n.GetId(), n.GetHost(), n.GetUserPort()}", "return endpoint{node: n.GetId()}"}},
	},
	{
		Name: "vote-once", Fault: "a connection to a former process counts as a refused vote", Package: "internal/raft/transport", Tests: "TestVotesOfRestartedServers",
		Edits: []Edit{{"internal/raft/transport/votes.go", "for range connsKept + 1 {", "for range 1 {"}},
	},
	{
		Name: "no-probe", Fault: "calls go on over a connection to a node that has lost its power", Package: "internal/net/peer", Tests: "TestPeerDoubtsTheSilent",
		Edits: []Edit{{"internal/net/peer/conn.go", "\t\tc.retireIfUnresponsive()\n", ""}},
	},
	{
		Name: "doubts-the-slow", Fault: "a connection whose far side lives is given up over a slow call", Package: "internal/net/peer", Tests: "TestPeerTrustsTheSlow",
		Edits: []Edit{{"internal/net/peer/conn.go", "if c.activityCount() != before {", "if false && c.activityCount() != before {"}},
	},
}
