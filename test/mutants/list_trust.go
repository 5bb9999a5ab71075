package mutants

func init() { All = append(All, trustRules...) }

// trustRules takes out the rules for operators' credentials and for lock-outs.
var trustRules = []Mutant{
	{
		Name: "trust-late-copy", Fault: "a delayed command undoes a revocation", Package: "store", Tests: "TestLockOut",
		Edits: []Edit{{"store/trust.go", "case c.GetTrust().GetVersion() != tx.Trust().GetVersion()+1,", "case false,"}},
	},
	{
		Name: "trust-late-token", Fault: "a token that the thief requested before a lock-out is created after it", Package: "store", Tests: "TestLockOut",
		Edits: []Edit{{"store/trust.go", "return tx.Trust().GetSuccession().HasReplaced(m.GetAuthority())", "return false"}},
	},
	{
		Name: "trust-former-authority", Fault: "certificates of the former authority stay valid", Package: "internal/pki", Tests: "TestSuccessionKeepsOnlyKnownKeys",
		Edits: []Edit{{"internal/pki/succession.go", "if slices.Contains(m.succession.record.GetKept(), h.ID) {", "if true {"}},
	},
	{
		Name: "trust-unknown-maker", Fault: "a node with a forged certificate gets the new keys", Package: "internal/node/trust", Tests: "TestPlan",
		Edits: []Edit{{"internal/node/trust/plan.go", `return "its maker is not on record"`, `return ""`}},
	},
	{
		Name: "trust-open-connections", Fault: "the thief's connections outlast a lock-out", Package: "server", Tests: "TestThiefIsRefusedEverywhere",
		Edits: []Edit{{"server/trust.go", "\t\tn.guard.CloseRefused()\n", ""}},
	},
	{
		Name: "trust-forwarded-caller", Fault: "a node that lags forwards the requests of a revoked operator", Package: "internal/operator", Tests: "TestForwardedCallerIsCheckedAgain",
		Edits: []Edit{{"internal/operator/forward.go", "if f.Caller != (trust.Caller{}) {", "if false {"}},
	},
}
