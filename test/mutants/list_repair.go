package mutants

func init() { All = append(All, repairs...) }

// repairs holds the mutants of the places that put a snapshot beside a log.
var repairs = []Mutant{
	{
		Name: "uncommitted-entries-stay", Fault: "a log with another term at the snapshot's index stays", Package: "cluster", Tests: "TestRepairedNodeDropsUncommittedEntries",
		Storm: "deposed-leaders,damaged-database",
		Edits: []Edit{{"internal/raft/raftlog/align.go", "return entry.Term == end.Term, err", "return true, err"}},
	},
	{
		Name: "fitting-log-discarded", Fault: "a repaired voter forgets entries that it has acknowledged", Package: "cluster", Tests: "TestRepairedNodeKeepsAcknowledgedEntries",
		Edits: []Edit{{"internal/raft/raftlog/align.go", "return entry.Term == end.Term, err", "return false, err"}},
	},
	{
		Name: "former-log-trusted", Fault: "entries that release 0.2.0 has left below a snapshot stay", Package: "internal/raft/raftlog", Tests: "TestAlignLogOfFormerRelease",
		Edits: []Edit{{"internal/raft/raftlog/align.go", "if !ok || v.state.Load().Aligned {", "if !ok || v != nil {"}},
	},
	{
		Name: "trimmed-entries-read", Fault: "trimmed entries of the last segment are sent to other servers", Package: "internal/raft/raftlog", Tests: "TestAlignLogOfFormerRelease",
		Edits: []Edit{{"internal/raft/raftlog/waldisk.go", "if index < first {", "if index < first && false {"}},
	},
	{
		Name: "trim-forgets-discarded-log", Fault: "a follower that takes a snapshot after it has installed one refuses all entries", Package: "internal/raft/raftlog", Tests: "TestDiscardedEntriesOutlastATrim",
		Edits: []Edit{{"internal/raft/raftlog/log.go", "if last == 0 {", "if false {"}},
	},
	{
		Name: "recover-applies-stray-entries", Fault: "recover applies a log that does not fit the snapshot", Package: "cluster", Tests: "TestRepairedNodeDropsUncommittedEntries",
		Edits: []Edit{{"cluster/recovery.go", "fits && i <= last", "(fits || true) && i <= last"}, {"cluster/recovery.go", "if l.Term < s.Term {", "if false {"}},
	},
	{
		Name: "replay-applies-late-entry", Fault: "recover and repairs apply an entry that all nodes have skipped", Package: "cluster", Tests: "TestRecoverSkipsEntriesOfOtherTerms",
		Edits: []Edit{{"cluster/group/forward.go", "if err == nil && isOfOtherTerm(out) {", "if false {"}},
	},
	{
		Name: "replacement-passes-restore", Fault: "a replacement applies uncommitted entries below an installed snapshot", Package: "fsm", Tests: "TestReplacementNeverAppliesEntriesBelowARestore",
		Edits: []Edit{{"fsm/replacement.go", "if r.base < f.restored {", "if false {"}},
	},
	{
		Name: "repair-needs-leader", Fault: "a repair waits for a snapshot that no node can take", Package: "cluster", Tests: "TestRepairNeedsNoLeader",
		Edits: []Edit{{"cluster/rebuild.go", "base.meta.Index >= r.damaged.Index:", "base.meta.Index > 0:"}},
	},
	{
		Name: "rebuild-unverified", Fault: "a rebuild believes the uncommitted entries of another node", Package: "cluster", Tests: "TestRepairNeedsNoLeader",
		Edits: []Edit{{"fsm/replacement.go", "if r.Index() != want.Index || r.store.Hash() != want.Hash {", "if false {"}},
	},
	{
		Name: "outvoted-database-deleted", Fault: "an outvoted node deletes its database", Package: "cluster", Tests: "TestOutvotedNodeKeepsItsDatabaseAside",
		Edits: []Edit{{"cluster/scrub.go", "s.repair.replaceOutvoted(ctx, sources)", "s.repair.replaceDatabase(ctx, sources)"}},
	},
	{
		Name: "outvoted-entries-stay", Fault: "an outvoted node hands on the entries that led to its state", Package: "cluster", Tests: "TestOutvotedNodeKeepsItsDatabaseAside",
		Edits: []Edit{{"cluster/outvoted.go", "return from, r.log().TrimBeforeSnapshot()", "return from, nil"}},
	},
	{
		Name: "outvoted-databases-pile-up", Fault: "outvoted databases fill the disk", Package: "cluster", Tests: "TestOutvotedDatabasesAreBounded",
		Edits: []Edit{{"cluster/outvoted.go", "\t\t\tif err := os.RemoveAll(former); err != nil {", "\t\t\tif err := error(nil); err != nil {"}},
	},
	{
		Name: "damaged-snapshot-stays-newest", Fault: "after the wall clock was set back, a repair never ends", Package: "internal/raft/raftlog", Tests: "TestRewrittenSnapshotIsTheNewest",
		Edits: []Edit{{"internal/raft/raftlog/snapshots.go", "m.ID <= id {", "m.ID != \"\" {"}},
	},
	{
		Name: "snapshot-hides-lost-segment", Fault: "a voter that has lost the entries after its snapshot votes", Package: "internal/raft/raftlog", Tests: "TestLostSegmentBehindASnapshot",
		Edits: []Edit{{"internal/raft/raftlog/walmark.go", "if s.Aligned && last < s.Mark {", "if false {"}},
	},
}
