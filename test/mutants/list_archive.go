package mutants

func init() { All = append(All, archiveRules...) }

// archiveRules takes out the rules of the continuous backup (A1 to A7).
var archiveRules = []Mutant{
	{
		Name: "a1-no-configurations", Fault: "a segment lacks the changes of the voters", Package: "test/sim", Tests: "TestArchiveReplaysToAnyIndex",
		Edits: []Edit{{"fsm/segment_file.go", "e.Voters = VotersOf(raft.DecodeConfiguration(l.Data))", "e.Voters = nil"}},
	},
	{
		Name: "a1-overlap-applied", Fault: "the entries that a base has already are applied again", Package: "internal/archive", Tests: "TestStoredChainsReplay",
		Edits: []Edit{{"internal/archive/replay.go", "if e.GetIndex() <= st.Index() {", "if false {"}},
	},
	{
		Name: "a2-failed-upload-counts", Fault: "the progress passes a segment that was not stored", Package: "test/sim", Tests: "TestArchiveOutlastsAnOutage",
		Edits: []Edit{{"internal/leader/archiver/shipper.go", "return name == file.Name() })\n\t\t}\n\t\treturn err", "return name == file.Name() })\n\t\t}\n\t\treturn nil"}},
	},
	{
		Name: "a2-progress-skips", Fault: "the progress passes entries that no segment has", Package: "store", Tests: "TestArchiveProgress",
		Edits: []Edit{{"store/archive.go", "case f.GetFirst() > old.Index+1:", "case false:"}},
	},
	{
		Name: "a2-note-of-former-policy", Fault: "a base with former keys counts", Package: "store", Tests: "TestArchiveProgress",
		Edits: []Edit{{"store/archive.go", "case old == nil || c.GetEpoch() != old.Epoch:", "case old == nil:"}},
	},
	{
		Name: "a3-log-does-not-wait", Fault: "the log is trimmed before it is shipped", Package: "cluster", Tests: "TestLogWaitsForTheArchiveWithinItsBound",
		Edits: []Edit{{"cluster/archive.go", "return p.GetIndex() + 1", "return math.MaxUint64"}},
	},
	{
		Name: "a3-log-waits-for-ever", Fault: "a dead target fills the disk with log", Package: "cluster", Tests: "TestLogWaitsForTheArchiveWithinItsBound",
		Edits: []Edit{{"cluster/group/compact.go", "return max(g.cfg.OldestUnarchived(), files.OldestWithin(g.logLimits().bytesKept(b, true)))", "return g.cfg.OldestUnarchived()"}},
	},
	{
		Name: "a3-erasure-does-not-wait", Fault: "an erasure trims the log before it is shipped", Package: "test/sim", Tests: "TestErasureAndArchive",
		Edits: []Edit{{"cluster/group/compact.go", "if !hasWaited {", "if !hasWaited && false {"}},
	},
	{
		Name: "a3-erasure-waits-for-ever", Fault: "a dead target keeps deleted data in the log", Package: "test/sim", Tests: "TestErasureAndArchive",
		Edits: []Edit{{"cluster/group/compact.go", "needed = max(oldest, g.oldestForArchive(files))", "needed = g.oldestForArchive(files)"}},
	},
	{
		Name: "a4-no-base-after-gap", Fault: "no base follows a gap", Package: "store", Tests: "TestArchiveProgress",
		Edits: []Edit{{"internal/wire/backup.go", "p.GetBaseIndex() == 0 || p.GetBaseIndex() < p.GetStart()", "p.GetBaseIndex() == 0"}},
	},
	{
		Name: "a4-base-before-gap", Fault: "a base from before a gap ends the alert", Package: "store", Tests: "TestArchiveProgress",
		Edits: []Edit{{"store/archive.go", "if f.GetLast() <= old.BaseIndex || f.GetLast() < old.Start {", "if f.GetLast() <= old.BaseIndex {"}},
	},
	{
		Name: "a4-lost-files-unnoticed", Fault: "the leader goes on with a chain whose files are gone", Package: "test/sim", Tests: "TestArchiveIsKept",
		Edits: []Edit{{"internal/leader/archiver/keeper.go", "if !missedBefore {", "if !missedBefore || true {"}},
	},
	{
		Name: "idle-log-is-shipped", Fault: "an idle cluster uploads a segment in each interval", Package: "test/sim", Tests: "TestArchiveIsKept",
		Edits: []Edit{{"store/archive.go", "return c.GetTick() != nil || c.GetNoteArchive() != nil", "return c.GetTick() != nil"}},
	},
	{
		Name: "a5-window-loses-its-base", Fault: "retention deletes the base that the oldest moments need", Package: "internal/archive", Tests: "TestRetentionKeepsTheWindow",
		Edits: []Edit{{"internal/archive/chain.go", "!c.Bases[kept+1].Time.After(cutoff)", "!c.Bases[kept].Time.After(cutoff)"}},
	},
	{
		Name: "a5-segment-across-base", Fault: "retention deletes the segment in which the oldest base lies", Package: "internal/archive", Tests: "TestRetentionKeepsTheWindow",
		Edits: []Edit{{"internal/archive/chain.go", "if s.Last <= c.Bases[kept].Last {", "if s.First <= c.Bases[kept].Last {"}},
	},
	{
		Name: "a5-segments-first", Fault: "retention deletes segments before their base", Package: "internal/archive", Tests: "TestRetentionKeepsTheWindow",
		Edits: []Edit{{"internal/archive/chain.go", "expired = append(expired, s)", "expired = slices.Insert(expired, 0, s)"}},
	},
	{
		Name: "a6-hole-is-bridged", Fault: "a chain goes on across a missing entry", Package: "internal/archive", Tests: "TestPlan",
		Edits: []Edit{{"internal/archive/chain.go", "s.First <= reached+1 && s.Last > reached", "s.First <= reached+2 && s.Last > reached"}},
	},
	{
		Name: "a6-stops-at-hole", Fault: "a restore of the newest state silently ends at a missing segment", Package: "internal/archive", Tests: "TestPlan",
		Edits: []Edit{{"internal/archive/history.go", "case h.stray != nil:", "case false:"}},
	},
	{
		Name: "a6-hole-passes-as-gap", Fault: "a verification takes a deleted segment for a reported gap", Package: "internal/archive", Tests: "TestVerifyFindsDamage",
		Edits: []Edit{{"internal/archive/verify.go", "case progress.GetStart() > end.Last:", "case true:"}},
	},
	{
		Name: "a6-cut-segment", Fault: "a segment without its end is accepted", Package: "internal/archive", Tests: "TestVerifyFindsDamage",
		Edits: []Edit{{"fsm/segment_file.go", "return s, s.checkEnd()", "return s, nil"}},
	},
	{
		Name: "a6-foreign-segment", Fault: "a segment of another chain is applied", Package: "internal/archive", Tests: "TestVerifyFindsDamage",
		Edits: []Edit{{"internal/archive/reader.go", "s.Begin.GetChain() != f.Chain.String() || ", ""}},
	},
	{
		Name: "a6-reordered-segment", Fault: "a segment is applied in the place of another", Package: "internal/archive", Tests: "TestVerifyFindsDamage",
		Edits: []Edit{{"internal/archive/reader.go", " || s.Begin.GetFirst() != f.First || s.End.GetLast() != f.Last", ""}},
	},
	{
		Name: "a6-hash-unchecked", Fault: "a replay does not compare hashes", Package: "internal/archive", Tests: "TestVerifyFindsDamage",
		Edits: []Edit{{"internal/archive/replay.go", "if s.End.GetHasHash() && st.Hash() != s.End.GetStateHash() {", "if false {"}},
	},
	{
		Name: "cells-disagree", Fault: "cells are restored to both sides of a handoff", Package: "internal/archive", Tests: "TestPlan",
		Edits: []Edit{{"internal/archive/plan.go", "if total != 0 {", "if false {"}},
	},
	{
		Name: "copy-taken-for-original", Fault: "a restore chooses the chain of a rehearsal", Package: "internal/archive", Tests: "TestChoose",
		Edits: []Edit{{"internal/archive/catalog.go", "case hasBegun(other) && other.End.After(chosen.Start):", "case false:"}},
	},
	{
		Name: "a7-flags-undo-operator", Fault: "a node's flags change an operator's policy", Package: "store", Tests: "TestFlagsNeverWeakenTheBackupPolicy",
		Edits: []Edit{{"store/backup_policy.go", "if old.GetByOperator() || !addsTarget && !addsKeys {", "if !addsTarget && !addsKeys {"}},
	},
	{
		Name: "a7-own-keys", Fault: "a node without flags hands out a plain backup", Package: "cli", Tests: "TestContinuousBackup",
		Edits: []Edit{{"internal/operator/backup_policy.go", "len(p.GetKeys()) > 0 || p.GetByOperator():", "len(p.GetKeys()) < 0:"}},
	},
	{
		Name: "missing-cell-is-a-handoff", Fault: "a restore steps back to before a cell whose files are missing", Package: "internal/archive", Tests: "TestMissingCellIsNoHandoff",
		Edits: []Edit{{"internal/archive/plan.go", "if !p.isStranded {", "if true {"}},
	},
	{
		Name: "overwrite-without-a-backup", Fault: "an overwrite promises an undo while the backup fails", Package: "cli", Tests: "TestRestoreWhileTheTargetFails",
		Edits: []Edit{{"cli/session_undo.go", "if err := u.rehearse(ctx, c.con, replaced); err != nil {", "if err := u.rehearse(ctx, c.con, replaced); err != nil && false {"}},
	},
	{
		Name: "failing-cell-is-idle", Fault: "a session is restored to an older state than was named", Package: "cli", Tests: "TestRestoreWhileTheTargetFails",
		Edits: []Edit{{"cli/session_restore.go", "case !wanted.isBehind:", "case true:"}},
	},
}
