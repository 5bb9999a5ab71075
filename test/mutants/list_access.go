package mutants

func init() { All = append(All, access...) }

// access takes out the rules that narrow a client's access, take it back, and keep clients from
// delaying each other (P7, P9).
var access = []Mutant{
	{
		Name: "revocation-ends-with-epoch", Fault: "a revocation is forgotten when the session gets another owner", Package: "server", Tests: "TestRevocationLasts", Nemesis: "migrate,kill",
		Edits: []Edit{{
			"store/state/owner_history.go", "\ts.Owner, s.Epoch = to, c.Epoch\n",
			"\ts.Owner, s.Epoch = to, c.Epoch\n\tfor _, v := range tx.SessionRevocations(s.ID) {\n\t\ttx.LiftRevocation(s.ID, v.GetIdentity())\n\t}\n",
		}},
	},
	{
		Name: "api-token-never-expires", Fault: "an API token is accepted after its expiry", Package: "store", Tests: "TestAPITokens",
		Edits: []Edit{{"store/state/tokens.go", "func(t *wire.APIToken) *uint64 { return &t.ExpiresUs }", "func(*wire.APIToken) *uint64 { return new(uint64) }"}},
	},
	{
		Name: "api-token-ignores-prefix", Fault: "an API token reaches sessions outside its prefix", Package: "internal/gateway/httpapi", Tests: "TestAPI",
		Edits: []Edit{{"internal/gateway/httpapi/auth.go", "case !c.token.Covers(q.session) && q.route.label != labelList:", "case false:"}},
	},
	{
		Name: "event-stream-hides-gap", Fault: "an event stream skips lost pushes without a gap", Package: "internal/gateway/httpapi", Tests: "TestAPI",
		Edits: []Edit{{"internal/gateway/httpapi/pushes.go", "\t\tp.skipTo(push.GetSeq())\n", ""}},
	},
	{
		Name: "view-omits-revocations", Fault: "a node ignores the revocations of a session in another cell", Package: "server", Tests: "TestGatewaysAcrossCells",
		Edits: []Edit{{"internal/gateway/httpapi/views.go", "return appliesTo(v, identity) && issuedUS <= v.GetIssuedUs()", "return false"}},
	},
	{
		Name: "access-ignores-revocations", Fault: "the rule of access that all ports share ignores revocations", Package: "server", Tests: "TestAccessEndsOnEveryPort",
		Edits: []Edit{{"store/state/access.go", "if st.Revoked(session, a.Identity, a.IssuedUS) {", "if false {"}},
	},
	{
		Name: "log-admits-revoked", Fault: "only nodes, which may lag, refuse revoked credentials", Package: "store", Tests: "TestRevocation",
		Edits: []Edit{{"store/attach.go", "case access != wire.Code_OK:", "case access != wire.Code_OK && access != wire.Code_REVOKED:"}},
	},
	{
		Name: "revoked-stay-attached", Fault: "a revocation does not end the clients that are attached", Package: "server", Tests: "TestAnonymousClientsAreRevoked",
		Edits: []Edit{{"internal/worker/access.go", "			if why != nil && (why != errExpelled || s.act == nil) {\n", "			if why != nil && i < 0 {\n"}},
	},
	{
		Name: "former-secret-returns", Fault: "a delayed replacement brings a former secret back", Package: "store", Tests: "TestReplaceSecret",
		Edits: []Edit{{"store/revocation.go", "case s.SecretVersion != c.GetVersion():", "case false:"}},
	},
	{
		Name: "return-unchecked", Fault: "a client that returns is not authorized again", Package: "internal/node/access", Tests: "TestReturningClientIsAuthorizedAgain",
		Edits: []Edit{{"internal/node/access/authorize.go", "if !last.GetByToken() {", "if false {"}},
	},
	{
		Name: "grant-never-expires", Fault: "a client stays attached after its identity has expired", Package: "internal/worker", Tests: "TestGrantExpires",
		Edits: []Edit{{"internal/worker/access.go", "if us := att.grant.GetExpiresUs(); us != 0 {", "if us := att.grant.GetExpiresUs(); us < 0 {"}},
	},
	{
		Name: "any-member-closes", Fault: "a member closes the room without the permission", Package: "server", Tests: "TestAccessTable",
		Edits: []Edit{{"internal/worker/requests.go", "if q.att.permission < wire.Permission_PERMISSION_CLOSE {", "if false {"}},
	},
	{
		Name: "instance-gives-identity", Fault: "another user attaches under a member's instance id", Package: "store", Tests: "TestIdentityIsNotInherited",
		Edits: []Edit{{"store/attach.go", "case w != nil && w.Identity != identity, ", "case w != nil && false, "}},
	},
	{
		Name: "move-without-pass", Fault: "a member follows a move under another's instance id", Package: "internal/worker", Tests: "TestMoveNeedsAPass",
		Edits: []Edit{{"internal/worker/target.go", "if checkMayCall(f.GetGrant()) != nil {", "if false {"}},
	},
	{
		Name: "reopened-unnoticed", Fault: "a listener continues in another room of the same id", Package: "server", Tests: "TestInstanceIDsProveNothing",
		Edits: []Edit{{"internal/worker/attach.go", "seen != 0 && seen < loc.GetFirstEpoch()", "seen != 0 && false"}},
	},
	{
		Name: "listener-is-inherited", Fault: "the listeners of a closed room stay in a new room of the same id", Package: "internal/worker", Tests: "TestListenerOfAFormerSession",
		Edits: []Edit{{"internal/worker/session.go", "		s.dismissListeners()\n", ""}},
	},
	{
		Name: "successor-unheard", Fault: "a client ignores that the successor reports the end of its session", Package: "internal/client", Tests: "TestStandbyReportsTheEnd",
		Edits: []Edit{{"internal/client/standby.go", "case err.Code.EndsSession():", "case false:"}},
	},
	{
		Name: "rate-of-each-stream", Fault: "each stream of a user has a rate of its own", Package: "server", Tests: "TestUserRate",
		Edits: []Edit{{"internal/node/admission/gate.go", "		g.accounts[key] = c.account\n", ""}},
	},
	{
		Name: "former-pass-follows", Fault: "a pass for an earlier session of the same id follows a move", Package: "internal/worker", Tests: "TestMoveRefusesAFormerPass",
		Edits: []Edit{{"internal/worker/permission.go", " && g.Life().IsSameSession(a.life)", ""}},
	},
	{
		Name: "revoked-keeps-stream-token", Fault: "a revoked client opens byte streams until its Detach", Package: "server", Tests: "TestRevokedClientOpensNoStream",
		Edits: []Edit{{"internal/worker/attach.go", "	att.streamToken = nil\n", ""}},
	},
	{
		Name: "replies-shared", Fault: "the replies of one member take the room of the others", Package: "store", Tests: "TestMembersHaveOwnReplyShares",
		Edits: []Edit{{
			"store/call.go", "\tif kept.Exceeds(wire.RepliesMax, ",
			"\tothers := -from.window.Replies.Count\n\tfor _, w := range s.Windows {\n\t\tothers += w.Replies.Count\n\t}\n\tif kept.Exceeds(wire.RepliesMax-others, ",
		}},
	},
}
