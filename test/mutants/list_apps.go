package mutants

func init() { All = append(All, apps...) }

// apps takes out the rules for handlers in other processes.
var apps = []Mutant{
	{
		Name: "app-bypasses-proxy", Fault: "a node behind a proxy announces its own address to apps", Package: "server", Tests: "TestNodesAnnounceTheirProxy",
		Edits: []Edit{{"server/apps.go", "e.GetWebUrl()", `""`}},
	},
	{
		Name: "app-label-counter", Fault: "the state of a dropped run and a later state have the same label", Package: "server", Tests: "TestApps/labels", Nemesis: "app-deploy,app-kill",
		Edits: []Edit{{"internal/worker/handler/label.go", "tx.label = NewLabel()", "tx.label = tx.over.label + 2"}},
	},
	{
		Name: "app-absence-committed", Fault: "the absence of an app becomes the outcome of a call", Package: "server", Tests: "TestApps/absent",
		Edits: []Edit{{"internal/worker/app/run.go", "return app, handler.NotRunError{Err: err}", "return app, handler.PermanentError{Err: err}"}},
	},
	{
		Name: "app-blocks-move", Fault: "a move waits for an app", Package: "server", Tests: "TestApps/move",
		Edits: []Edit{{"internal/worker/postpone.go", "interruptAfter = time.Second", "interruptAfter = time.Hour"}},
	},
	{
		Name: "app-bystander-blamed", Fault: "a request fails for the loss of an app that had not started it", Package: "server", Tests: "TestApps/killer",
		Edits: []Edit{{"internal/worker/app/run.go", "mayHaveBegun := !r.req.Isolate || x.started.Load()", "mayHaveBegun := true"}},
	},
	{
		Name: "app-placement-ignores-apps", Fault: "a session is placed on a node without its app", Package: "internal/leader/director", Tests: "TestSessionsGoWhereTheirAppIs",
		Edits: []Edit{{"migrate/placement.go", "(!needsApp || c.Row.HasApp(session))", "(needsApp || true)"}},
	},
	{
		Name: "app-deploy-moves-sessions", Fault: "sessions leave a node at once when its app restarts", Package: "internal/leader/director", Tests: "TestDeployOfAnAppMovesNothing",
		Edits: []Edit{{"internal/leader/director/evacuate.go", "now-since >= AppGrace", "now-since >= 0"}},
	},
	{
		Name: "app-report-of-former-process", Fault: "a late report gives a node the apps of its former process", Package: "store", Tests: "TestStoreEqualsTwin",
		Edits: []Edit{{"store/worker.go", "case !tx.IsValidOwner(c.GetOwner()):\n\t\tres.Code = wire.Code_STALE_INCARNATION\n\tcase ReportsNothingNew(c", "case old == nil:\n\t\tres.Code = wire.Code_STALE_INCARNATION\n\tcase ReportsNothingNew(c"}},
	},
	{
		Name: "app-silence-blames-handler", Fault: "a run at a silent app fails with the time limit of handlers", Package: "internal/worker/app", Tests: "TestRunThatBlocksAppsEnds",
		Edits: []Edit{{"internal/worker/app/run.go", "err == handler.ErrTimeLimit && !x.conn.wasResponsive(silences):", "false:"}},
	},
	{
		Name: "app-link-blames-request", Fault: "a request fails because the link to its app keeps breaking", Package: "internal/worker/app", Tests: "TestOnlyLostProcessesCount",
		Edits: []Edit{{"internal/worker/app/process.go", "return x.nextHello", "return nil"}},
	},
	{
		Name: "app-silence-keeps-sessions", Fault: "sessions stay on a node whose app is silent", Package: "internal/worker/app", Tests: "TestSilentAppIsNotReported",
		Edits: []Edit{{"internal/worker/app/report.go", " && !c.pulse.isSilent()", ""}},
	},
	{
		Name: "app-loss-costs-attempt", Fault: "a task loses an attempt with its app", Package: "server", Tests: "TestApps/task",
		Edits: []Edit{{"internal/worker/app/losses.go", "+ 1, Excused: l.GetExcused() + 1", "+ 1, Excused: 0"}},
	},
	{
		Name: "close-without-owner-ignores-lease", Fault: "a session is closed behind its owner, which still answers queries", Package: "store", Tests: "TestSessionWithoutOwnerIsClosed",
		Edits: []Edit{{"store/close.go", "case tx.IsValid(s.Owner):\n\t\tres.Code = wire.Code_OWNER_VALID", "case false:\n\t\tres.Code = wire.Code_OWNER_VALID"}},
	},
	{
		Name: "running-call-renumbered", Fault: "a call whose handler runs is sent again with a new seq", Package: "internal/worker", Tests: "TestReplyDoesNotWaitForLaterHandlers",
		Edits: []Edit{{"internal/worker/node_call.go", "r == running || r.proposed", "r.proposed"}},
	},
	{
		Name: "overtime-keeps-stale-run", Fault: "a handler's Write commits although the changes that it saw were refused", Package: "internal/worker", Tests: "TestEarlyCommitIsRefused",
		Edits: []Edit{{"internal/worker/overtime.go", "case !early.tookEffect || s.act != b.act || s.stale:", "case s.act != b.act:"}},
	},
	{
		Name: "older-app-gets-newer-session", Fault: "an app gets a session of a higher state version", Package: "internal/worker/app", Tests: "TestLowestVersionThatReadsASessionServesIt",
		Edits: []Edit{{"internal/worker/app/versions.go", `t == nil || t.StateVersion < stored || c.ctx.Err() != nil:`, `t == nil || c.ctx.Err() != nil:`}},
	},
	{
		Name: "state-versions-before-finalize", Fault: "apps migrate sessions while a node may ignore versions", Package: "internal/worker/app", Tests: "TestStateVersionsNeedAFinalizedUpgrade",
		Edits: []Edit{{"internal/worker/app/versions.go", `st.FeatureLevel() < versionsLevel`, `st.FeatureLevel() < 1`}},
	},
}
