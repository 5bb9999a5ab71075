package mutants

func init() { All = append(All, elastic...) }

// elastic takes out rules by which a cluster grows and shrinks.
var elastic = []Mutant{
	{
		Name: "spread-mixed-versions", Fault: "sessions are spread while the nodes run different versions", Package: "internal/leader/director", Tests: "TestSpreadingPauses",
		Edits: []Edit{{"internal/leader/director/spread.go", "case w.GetVersion() != workers[0].GetVersion() || ", "case "}},
	},
	{
		Name: "spread-undoes-migrate", Fault: "spreading undoes an operator's move", Package: "internal/leader/director", Tests: "TestSpreadingLeavesRequestedMoves",
		Edits: []Edit{{"internal/leader/director/spread_plan.go", ".Abs() < requestedMoveHold {", ".Abs() < 0 {"}},
	},
	{
		Name: "stop-loses-quorum", Fault: "the second voter of a scale-in stops without a replacement", Package: "cluster", Tests: "TestStoppingVotersKeepTheQuorum",
		Edits: []Edit{{"cluster/group/stop.go", "if staying > voters/2 {", "if staying >= voters/2 {"}},
	},
	{
		Name: "votes-ignore-zones", Fault: "two of three votes stay in one zone", Package: "test/sim", Tests: "TestVoteReturnsToItsZone",
		Edits: []Edit{{"cluster/group/zones.go", "most >= fewest+2", "most >= fewest+3"}},
	},
	{
		Name: "restore-drops-unverified", Fault: "a state is dropped for a snapshot that was not verified", Package: "fsm", Tests: "TestBadStreamChangesNothing",
		Edits: []Edit{{"internal/database/transfer.go", "err == nil && got != want {", "err == nil && got.Bytes != want.Bytes {"}},
	},
}
