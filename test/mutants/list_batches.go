package mutants

func init() { All = append(All, moveBatches...) }

// moveBatches takes out the rules of migrations with several sessions (H10 to H12).
var moveBatches = []Mutant{
	{
		Name: "batch-skips-checks", Fault: "a batch moves a session that has changed since its snapshot", Package: "store", Tests: "TestBatchMovesOnlyUnchangedSessions",
		Edits: []Edit{{"store/migration_batch.go", "\town := wire.Migration{", "\tif s != nil {\n\t\tp.Change = s.Change\n\t}\n\town := wire.Migration{"}},
	},
	{
		Name: "batch-takes-moving", Fault: "a batch moves a session that has a migration of its own", Package: "store", Tests: "TestBatchMovesOnlyUnchangedSessions",
		Edits: []Edit{{"store/migration_batch.go", "if s != nil && s.Migration != 0 {", "if false {"}},
	},
	{
		Name: "batch-pivots-twice", Fault: "a late copy of a pivot moves a session that its source serves again", Package: "store", Tests: "TestBatchPivotsOnce",
		Edits: []Edit{{"store/migration_batch.go", "case m.Phase == wire.Phase_PHASE_BEGUN:", "case m.Phase != wire.Phase_PHASE_ABORTED:"}},
	},
	{
		Name: "batch-reports-others", Fault: "a repeated pivot gives old live state to a session that has moved later", Package: "store", Tests: "TestBatchPivotsOnce",
		Edits: []Edit{{"store/migration_batch.go", " && tx.OwnerMigration(s.ID) == m.Id", ""}},
	},
	{
		Name: "batch-resumes-unaborted", Fault: "the source serves a batch that can still pivot", Package: "internal/worker", Tests: "TestBatchIsAbortedBeforeItsSessionsResume",
		Edits: []Edit{{"internal/worker/source_batch.go", "b.src.abortMove(l.s, l.f, l.m, why)", "b.src.resumeOrDrop(l.s, l.f, l.m)"}},
	},
	{
		Name: "batch-waits-for-slow", Fault: "one slow session pauses its whole batch", Package: "internal/worker", Tests: "TestBatchLeavesSessionsBehind",
		Edits: []Edit{{"internal/worker/source_batch.go", "AfterFunc(batchFreezeGrace,", "AfterFunc(time.Second,"}},
	},
	{
		Name: "batch-disconnects-cold", Fault: "a batch disconnects a client that was slow to reach the target", Package: "internal/worker", Tests: "TestBatchLeavesSessionsBehind",
		Edits: []Edit{{"internal/worker/source_batch.go", "if !isWarm(warm, client) {", "if client == \"\" {"}},
	},
	{
		Name: "batch-repeats-leavers", Fault: "a session that leaves its batches never moves", Package: "internal/leader/director", Tests: "TestSessionsThatLeaveABatchMoveAlone",
		Edits: []Edit{{"internal/leader/director/job_batch.go", "j.batches.leaveAlone(sum.ID)", "_ = sum"}},
	},
	{
		Name: "batch-at-level-1", Fault: "a batch enters the log before the upgrade is final", Package: "internal/leader/director", Tests: "TestDrainMovesAttachedSessionsInBatches",
		Edits: []Edit{{"internal/leader/director/job_batch.go", " && s.FeatureLevel() >= wire.MoveBatchLevel", ""}},
	},
	{
		Name: "batch-shares-token", Fault: "a client's token is valid for the other sessions of its batch", Package: "internal/worker", Tests: "TestTokenOfABatchIsValidForOneSession",
		Edits: []Edit{{"migrate/batch.go", "buf = appendString(buf, session)", "_ = session"}},
	},
}
