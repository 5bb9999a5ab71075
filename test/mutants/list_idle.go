package mutants

func init() { All = append(All, idleMoves...) }

// idleMoves takes out the rules that keep a batch from moving a session that its source serves (H9).
var idleMoves = []Mutant{
	{
		Name: "idle-batch-takes-active", Fault: "a batch moves a session that has a listener", Package: "test/sim", Tests: "TestDrainOfIdleSessions",
		Edits: []Edit{
			{"internal/worker/move_idle.go", "return src.w.findSession(m.GetSession()) == nil && !src.hasStateToCarry(m)", "return true"},
			{"internal/worker/move_idle.go", "return s, s != nil && !src.hasStateToCarry(m)", "return s, true"},
		},
	},
	{
		Name: "idle-batch-twice", Fault: "a delayed copy of a batch moves a session that is served again", Package: "internal/worker", Tests: "TestDelayedMoveIdleIsADuplicate",
		Edits: []Edit{{"store/move_idle.go", "case number <= tx.Worker(source.Worker).GetIdleBatch():", "case false:"}},
	},
}
