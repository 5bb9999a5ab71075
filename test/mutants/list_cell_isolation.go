package mutants

func init() { All = append(All, cellIsolationRules...) }

const oneUserCannotStopCells = "TestOneUserCannotStopCells"

// cellIsolationRules takes out the rules that keep one user from stopping the work between cells.
var cellIsolationRules = []Mutant{
	{
		Name: "handoff-never-final", Fault: "ever new sessions prolong a handoff", Package: "test/sim", Tests: oneUserCannotStopCells,
		Edits: []Edit{{"internal/leader/cells/pass.go", "p.failureOf(session)\n\tif p.final {", "p.failureOf(session)\n\tif false {"}},
	},
	{
		Name: "handoff-collects-parcels", Fault: "a handoff that cannot end exports new sessions", Package: "test/sim", Tests: oneUserCannotStopCells,
		Edits: []Edit{{"internal/leader/cells/pass.go", "case p.blocked && p.failureOf(sum.ID).count == 0:", ""}},
	},
	{
		Name: "courier-starves-inboxes", Fault: "large messages keep other inboxes out of all batches", Package: "test/sim", Tests: oneUserCannotStopCells,
		Edits: []Edit{{"internal/leader/cells/courier.go", "cmd.Number % uint64(len(inboxes))", "0"}},
	},
}
