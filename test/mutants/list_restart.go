package mutants

func init() { All = append(All, restartRules...) }

// restartRules takes out the rules by which a restart keeps revocations (P7), and ends no deadline early (S12).
var restartRules = []Mutant{
	{
		Name: "restart-ignores-log", Fault: "a restarted node knows only the revocations in its snapshot", Package: "test/sim", Tests: "TestRestartedNodeKeepsRevocations",
		Edits: []Edit{{"internal/node/trust/restart.go", "byID[c.GetId()] = preferRevoked(byID[c.GetId()], c)", "if !c.GetRevoked() {\nbyID[c.GetId()] = c\n}"}},
	},
	{
		Name: "restart-ignores-peers", Fault: "a node that was down during a revocation serves the revoked operator", Package: "test/sim", Tests: "TestRestartedNodeKeepsRevocations",
		Edits: []Edit{{"internal/node/trust/restart.go", "revoked.Store(true)", ""}},
	},
	{
		Name: "restart-serves-cells", Fault: "a restarted node answers other cells from its older state", Package: "internal/leader/cells", Tests: "TestStartingNodeServesNoOtherCell",
		Edits: []Edit{{"internal/leader/cells/call.go", "return c.cfg.CheckReady()", "return nil"}},
	},
	{
		Name: "restart-serves-forwarded", Fault: "a restarted node serves requests for the leader from its older state", Package: "internal/operator", Tests: "TestStartingFollowerServesNoForwardedRequest",
		Edits: []Edit{{"internal/operator/routing.go", "serveForwarded(o, m, whenCaughtUp(o, fn))", "serveForwarded(o, m, fn)"}},
	},
	{
		Name: "jump-includes-earlier-loss", Fault: "a jump also makes up for earlier elections and restarts", Package: "test/sim", Tests: "TestOutagesEndNoAlarmEarly",
		Edits: []Edit{{"cluster/timekeeper.go", "case excess < -wallSlack.Microseconds()/2 ||", "case excess < -wallDriftMax.Microseconds() ||"}},
	},
	{
		Name: "jump-from-slowest-clock", Fault: "a jump includes the difference between the voters' clocks", Package: "cluster", Tests: "TestJumpIsAtMostItsOutage",
		Edits: []Edit{{"cluster/timekeeper.go", "target := agreed.high + wallSlack.Microseconds()", "target := agreed.low + wallSlack.Microseconds()"}},
	},
	{
		Name: "jump-after-first-writes", Fault: "a new leader accepts commands although the voters' clocks are slow to respond", Package: "test/sim", Tests: "TestJumpPrecedesAlarmsOnASlowNetwork",
		Edits: []Edit{{"cluster/timekeeper.go", "if recorded == nil { // there can be no jump", "if true {"}},
	},
}
