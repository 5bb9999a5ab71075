package mutants

func init() { All = append(All, lives...) }

// lives takes out the rules that keep the sessions of one id apart: S14 in store/DESIGN.md, and C11 in
// internal/leader/cells/DESIGN.md.
var lives = []Mutant{
	{
		Name: "close-ignores-its-key", Fault: "a repeated close deletes the next session of its id", Package: "internal/gateway/httpapi", Tests: "TestAPI/lives",
		Edits: []Edit{{"internal/gateway/httpapi/close.go", `if x.key != "" && (`, "if false && ("}},
	},
	{
		Name: "cursor-of-any-life", Fault: "a stream resumes inside another session, or after a restore, without a gap", Package: "internal/gateway/httpapi", Tests: "TestAPI/lives",
		Edits: []Edit{{"internal/gateway/httpapi/pushes.go", "after.Life == life && after.Seq", "after.Seq"}},
	},
	{
		Name: "ticket-repeats-in-next-life", Fault: "a page's repeated call runs again in the next session of its id", Package: "internal/gateway/httpapi", Tests: "TestAPI/lives",
		Edits: []Edit{{"store/state/records.go", "case v == nil && r.ranInEarlierSession(k):", "case false:"}},
	},
	{
		Name: "node-call-repeats-in-next-life", Fault: "a node's retry runs again in the next session of its id", Package: "test/sim", Tests: "TestRetriedNodeCallSkipsLaterSession",
		Edits: []Edit{{"internal/worker/backend/call.go", "cl.life = life\n", "_ = cl\n"}},
	},
	{
		Name: "recovery-keeps-life", Fault: "a restored session uses the numbers of its pushes again unnoticed", Package: "store", Tests: "TestLifeChangesOnlyByRecoveries",
		Edits: []Edit{{"store/recovery.go", "\ts.Recovery = currentRecovery(tx)\n", ""}},
	},
	{
		Name: "listener-outlives-recovery", Fault: "a listener takes the pushes after a restore for repeats", Package: "test/sim", Tests: "TestCellIsRestored",
		Edits: []Edit{{"internal/worker/attach.go", "seen != 0 && seen != loc.GetRecovery()", "seen != 0 && false"}},
	},
	{
		Name: "c11-any-receiver", Fault: "a message from another cell reaches a later session of its receiver's id", Package: "store", Tests: "TestRandomCells",
		Edits: []Edit{{"store/outgoing.go", "case sent.IsBefore(s.Opened) &&", "case false && sent.IsBefore(s.Opened) &&"}},
	},
	{
		Name: "c11-forgotten-end", Fault: "a message reaches a session that was opened long after its receiver ended", Package: "store", Tests: "TestMessageSkipsLaterSession",
		Edits: []Edit{{"store/state/closed.go", "w.(*Tx).raiseVersionBeforeForgetting(c)", ""}},
	},
	{
		Name: "c11-unannounced-open", Fault: "a message to a session that was just opened returns", Package: "test/sim", Tests: "TestMessagesAndReusedIDs",
		Edits: []Edit{{"internal/worker/locate/open.go", "version != 0 && r.cfg.Cells != nil", "version != 0 && false"}},
	},
}
