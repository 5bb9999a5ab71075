package mutants

func init() { All = append(All, logins...) }

// logins takes out the rules by which a login gives access, and loses it (P3, P7).
var logins = []Mutant{
	{
		Name: "log-ignores-expulsion", Fault: "the log attaches a login whose user was expelled", Package: "store", Tests: "TestExpulsion",
		Edits: []Edit{{"store/state/access.go", "\tif !loginCounts {\n", "\tif !loginCounts && false {\n"}},
	},
	{
		Name: "expulsion-is-not-recorded", Fault: "only the owner knows of an expulsion", Package: "test/paths", Tests: "TestPaths",
		Edits: []Edit{{"store/write.go", "\ttx.Expel(s, c.GetExpel())\n", ""}},
	},
	{
		Name: "expulsion-waits-for-replica", Fault: "an expelled listener gets pushes until the owner's replica has caught up", Package: "internal/worker", Tests: "TestExpulsionPrecedesReplica",
		Edits: []Edit{{"internal/worker/activation.go", "\ta.expulsions = a.expulsions.After(w.GetExpel())\n", ""}},
	},
	{
		Name: "batch-outlasts-expulsion", Fault: "a call of an expelled user runs in the same batch", Package: "internal/worker", Tests: "TestExpulsionEndsBatch",
		Edits: []Edit{{"internal/worker/execute.go", "len(w.GetExpel()) > 0 {", "false {"}},
	},
	{
		Name: "pass-needs-authorize", Fault: "a login that follows its session waits for the app", Package: "internal/worker", Tests: "TestLoginAnswers",
		Edits: []Edit{{"internal/worker/login.go", "g.GetLogin().GetPermission() >= r.Needs {", "false {"}},
	},
	{
		Name: "login-reaches-later-session", Fault: "a login's handle reaches a later session of its id", Package: "internal/gateway/httpapi", Tests: "TestAPI",
		Edits: []Edit{{"internal/worker/login/login.go", "case known != 0 && known != loc.GetFirstEpoch():", "case known != 0 && false:"}},
	},
	{
		Name: "user-lists-all-sessions", Fault: "a user's list has the sessions of other users", Package: "internal/gateway/httpapi", Tests: "TestAPI",
		Edits: []Edit{{"internal/gateway/httpapi/backends.go", "\t\to.Identity = user\n", ""}},
	},
}
