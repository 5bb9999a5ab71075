package mutants

func init() { All = append(All, erasureCopies...) }

// erasureCopies takes out what erases the copies that handoffs, backups and the journal keep (P10).
var erasureCopies = []Mutant{
	{
		Name: "erasure-keeps-moved-records", Fault: "the source of a handoff keeps the replies of the sessions that have left", Package: "store", Tests: "TestSweepErasesRecordsThatHaveMoved",
		Edits: []Edit{{"store/state/erasure.go", `return claim.Known && claim.Cell != c.ID()`, `return claim.Known && false`}},
	},
	{
		Name: "erasure-ignores-void-rows", Fault: "a sweep ends before the sessions of an ended handoff are removed", Package: "store", Tests: "TestSweepWaitsForVoidRows",
		Edits: []Edit{{"store/erasure.go", `!tx.HasVoidRows() && `, ``}},
	},
	{
		Name: "backup-blocks-erasure", Fault: "a slow backup delays an erasure for ever", Package: "internal/operator", Tests: "TestBackupYieldsToErasure",
		Edits: []Edit{{"internal/operator/backup.go", `				w.CloseWithError(err)
`, ``}},
	},
	{
		Name: "erasure-keeps-alarm-names", Fault: "the journal keeps the names of alarms", Package: "internal/observe/journal", Tests: "TestForgetAlarmNames",
		Edits: []Edit{{"internal/observe/journal/forget.go", `i.Load.ForgetAlarmNames() || `, ``}},
	},
}
