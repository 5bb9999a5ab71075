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
		Name: "kept-request-outlasts-revocation", Fault: "an app does not learn that the user of a queued message was revoked", Package: "internal/worker/app", Tests: "TestAccessEndsWithLaterMeasures",
		Edits: []Edit{{"internal/worker/app/access.go", "page.Access.RevokedUS > q.Since.RevokedUS || ", ""}},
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
	{
		Name: "answer-shared-by-tokens", Fault: "one token gets the cached permission of another", Package: "internal/worker", Tests: "TestAnswerIsCachedByClaims",
		Edits: []Edit{{"internal/worker/login/limits.go", `sha256.Sum256(req.GetClaims())`, `sha256.Sum256(nil)`}},
	},
	{
		Name: "hook-runs-without-claims", Fault: "authorize decides on a pass, which has no claims", Package: "internal/worker", Tests: "TestAnswerIsCachedByClaims",
		Edits: []Edit{{"internal/worker/login/login.go", `len(g.GetClaimsHash()) > 0 && len(g.GetClaims()) == 0`, `false`}},
	},
	{
		Name: "answer-outlives-claims", Fault: "a new token keeps the permission of the former one", Package: "internal/node/access", Tests: "TestAnswerBelongsToItsClaims",
		Edits: []Edit{{"internal/node/access/authorize.go", `if bytes.Equal(g.GetClaimsHash(), last.GetClaimsHash()) {`, `if true {`}},
	},
	{
		Name: "move-drops-the-login", Fault: "after a move, a login is neither expelled nor held to its permission", Package: "internal/node/access", Tests: "TestAnswerBelongsToItsClaims",
		Edits: []Edit{{"internal/node/access/authorize.go", `r.Login = last.GetLogin() != nil`, `_ = r.Login`}},
	},
	{
		Name: "revocation-returns-early", Fault: "a token that is issued after a revocation is refused", Package: "internal/node/access", Tests: "TestTokensAroundARevocation",
		Edits: []Edit{{"internal/node/access/access.go", `out.Revoked && wait > 0`, `wait > time.Hour`}},
	},
	{
		Name: "key-set-ignores-max-age", Fault: "a withdrawn key stays valid", Package: "server/auth", Tests: "TestWithdrawnKey",
		Edits: []Edit{{"server/auth/keyset.go", `wait := last.maxAge`, `wait := maxAgeMax`}},
	},
	{
		Name: "key-for-encryption-verifies", Fault: "a key for another use verifies tokens", Package: "server/auth", Tests: "TestUnusableKeys",
		Edits: []Edit{{"server/auth/jwks.go", `use != "" && use != jwkset.UseSig ||`, `use == "?" ||`}},
	},
}
