package mutants

func init() { All = append(All, callers...) }

// callers takes out the rules that hold for all callers, whichever port they use (P7, P9).
var callers = []Mutant{
	{
		Name: "revocation-misses-http", Fault: "a revocation does not cover the credentials that HTTP callers use", Package: "test/paths", Scenario: "revocation", Clients: "HTTP",
		Edits: []Edit{{"internal/node/admission/account.go", "issuedUS = max(issuedUS, a.issuedUS)", "_ = a"}},
	},
	{
		Name: "quota-ends-session-in-use", Fault: "a quota ends a session that has a listener", Package: "test/paths", Scenario: "quota", Clients: "Go page HTTP",
		Edits: []Edit{{"internal/node/admission/quota.go", "g.listeners.bySession[id] == 0 && !g.used.has(id, now)", "now >= 0"}},
	},
	{
		Name: "quota-ends-any-session", Fault: "a quota ends a session that is not disposable", Package: "test/paths", Scenario: "quota", Clients: "Go page HTTP",
		Edits: []Edit{{"store/state/usage.go", "!s.Disposable || ", ""}},
	},
	{
		Name: "call-is-no-use", Fault: "a quota ends a session that was called a moment ago", Package: "test/paths", Scenario: "quota and calls", Clients: "Go page HTTP",
		Edits: []Edit{{"internal/node/admission/quota.go", "now >= c.nextUse {", "false {"}},
	},
	{
		Name: "clients-take-turns-alone", Fault: "each client of a user has a turn of its own", Package: "test/paths", Scenario: "greedy caller", Clients: "Go page",
		Edits: []Edit{{"internal/worker/client_call.go", "s.callerTurns[q.att.grant.Key()] = q.turn", "_ = q"}},
	},
	{
		Name: "listeners-unbounded", Fault: "a user may have any number of listeners", Package: "test/paths", Scenario: "quota", Clients: "Go page HTTP",
		Edits: []Edit{{"internal/node/admission/quota.go", "	if !ok {", "	if !ok && false {"}},
	},
	{
		Name: "users-have-no-rate", Fault: "a user may cause any amount of work", Package: "test/paths", Scenario: "large requests", Clients: "Go page HTTP",
		Edits: []Edit{{"internal/node/admission/work.go", "return max(g.cfg.UserRate, 0)", "return 0"}},
	},
	{
		Name: "relay-has-no-rate", Fault: "the frames of a relayed client do not count towards its rate", Package: "test/paths",
		Edits: []Edit{{"rpcnet/relay.go", "if err == nil && st.meter != nil {", "if false {"}},
	},
	{
		Name: "proxy-hides-pages", Fault: "all pages behind a trusted proxy have its address", Package: "test/paths", Scenario: "anonymous", Clients: "page HTTP",
		Edits: []Edit{{"internal/node/admission/address.go", "if err != nil || !p.Has(client.Addr()) {", "if err != nil || true {"}},
	},
	{
		Name: "share-unbounded", Fault: "one caller may have all pending requests of a node", Package: "internal/node/admission", Tests: "TestBudgetKeepsRoomForModestCallers", Scenario: "many requests", Clients: "HTTP",
		Edits: []Edit{{"internal/node/admission/budget.go", "case own.exceeds(share):", "case false:"}},
	},
	{
		Name: "callers-queue-up", Fault: "a node sends the calls to a session in the order of their arrival", Package: "internal/worker/backend", Tests: "TestCallersTakeTurns", Scenario: "greedy caller", Clients: "HTTP",
		Edits: []Edit{{"internal/worker/backend/queue.go", "	key := cl.caller.Key()\n", "	key := wire.CallerKey{}\n"}},
	},
	{
		Name: "guess-costs-an-entry", Fault: "each wrong secret is checked through the log", Package: "test/paths", Scenario: "wrong secret", Clients: "Go page HTTP",
		Edits: []Edit{{"internal/worker/locate/lookup.go", "if r.cfg.Leader != nil && !fits(", "if false && !fits("}},
	},
	{
		Name: "anonymous-share-records", Fault: "all anonymous pages of a session share their idempotency records' limit", Package: "test/paths", Scenario: "many replies", Clients: "HTTP",
		Edits: []Edit{{"internal/worker/external.go", "wire.NewKeyedCall(session, c), true\n", "wire.NewKeyedCall(session, c), true\n\t\tr.external.keyed.Share &= 3\n"}},
	},
	{
		Name: "quota-ignores-prefix", Fault: "a back end's open ends a session outside its prefix", Package: "store", Tests: "TestQuotaEndsOnlyWhatItMay",
		Edits: []Edit{{"store/open.go", "token != nil && token.Covers(s.ID)", "token != nil"}},
	},
	{
		Name: "token-has-no-quota", Fault: "a back end may store more than its token's quota", Package: "store", Tests: "TestTokenQuota",
		Edits: []Edit{{"store/state/usage.go", "	if name != \"\" {", "	if false {"}},
	},
	{
		Name: "announced-body-is-charged", Fault: "a body takes its memory before it arrives", Package: "internal/gateway/httpapi", Tests: "TestLimits",
		Edits: []Edit{{"internal/gateway/httpapi/exchange.go", "size := min(firstReadBytes, most)", "size := most"}},
	},
}
