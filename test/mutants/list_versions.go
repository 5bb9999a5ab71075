package mutants

func init() { All = append(All, stateVersions...) }

// stateVersions takes out the rules that keep handlers from state of another version (S13).
var stateVersions = []Mutant{
	{
		Name: "older-worker-owns", Fault: "a session goes to a worker that cannot read it", Package: "store", Tests: "TestUpgradedSessionGoesToNoOlderWorker",
		Edits: []Edit{{"store/state/workers.go", "r.Worker(o.Worker).GetStateVersion() >= s.StateVersion", "true"}},
	},
	{
		Name: "upgrade-needs-room", Fault: "a session without room cannot be upgraded, and so cannot be emptied", Package: "store", Tests: "TestUpgradeNeedsNoRoom",
		Edits: []Edit{{"store/write.go", "c.GetHook().GetUpgrade() && tx.FeatureLevel() >= 2", "false"}},
	},
	{
		Name: "query-before-upgrade", Fault: "a query reads state that is not upgraded yet", Package: "test/sim", Tests: "TestCanaryIsRolledBack",
		Edits: []Edit{{"internal/worker/read.go", "s.isBehindWrite(q, r) || s.stale || s.upgrade.isPending(s)", "s.isBehindWrite(q, r) || s.stale"}},
	},
}
