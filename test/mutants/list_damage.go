package mutants

func init() { All = append(All, damaged...) }

// damaged takes out the checks that keep a voter with damaged files from voting.
var damaged = []Mutant{
	{
		Name: "lost-log-end-unnoticed", Fault: "a voter that has lost the end of its log votes", Package: "test/sim", Tests: "TestDamagedVoter/newest_segment/missing/dli", Nemesis: "lose-file",
		Edits: []Edit{{"internal/raft/raftlog/walmark.go", "has < had {", "has < had && false {"}},
	},
	{
		Name: "new-segment-unmarked", Fault: "the first append to a segment is acknowledged before the mark", Package: "internal/raft/raftlog", Tests: "TestWALLostEndAfterACrash",
		Edits: []Edit{{"internal/raft/raftlog/waldeferred.go", "if at == 0 || at+int64(len(b)) > f.files.segmentBytes {", "if at+int64(len(b)) > f.files.segmentBytes {"}},
	},
	{
		Name: "snapshot-unmarked", Fault: "a follower that has lost the snapshot that replaced its log votes", Package: "internal/raft/raftlog", Tests: "TestWALLostSnapshot",
		Edits: []Edit{{"internal/raft/raftlog/walmark.go", "max(s.Mark, s.Snapshot)", "s.Mark"}},
	},
	{
		Name: "snapshot-voters-unverified", Fault: "a changed list of voters in a snapshot is believed", Package: "internal/raft/raftlog", Tests: "TestWALChangedSnapshotMetadata",
		Edits: []Edit{{"internal/raft/raftlog/walmark.go", "metadataSum(meta) != s.SnapshotSum", "false"}},
	},
	{
		Name: "vote-unverified", Fault: "a changed vote is believed", Package: "internal/raft/raftlog", Tests: "TestWALChangedVote",
		Edits: []Edit{{"internal/raft/raftlog/vote.go", " || binary.BigEndian.Uint64(sum) != xxhash.Sum64(body)", ""}},
	},
	{
		Name: "deleted-files-unnoticed", Fault: "a node goes on writing to files that were replaced", Package: "test/sim", Tests: "TestFilesVanishUnderARunningNode",
		Edits: []Edit{{"internal/raft/raftlog/votefile.go", "!os.SameFile(now, v.opened)", "now == nil"}},
	},
	{
		Name: "files-set-aside-early", Fault: "a damaged node gives up its files although no leader has the data", Package: "test/sim", Tests: "TestDamagedVoter/newest_segment/missing/dli",
		Edits: []Edit{{"cluster/damaged.go", "case !a.GetLeads() || len", "case len"}},
	},
	{
		Name: "second-cluster-founded", Fault: "--init founds a cluster although another calls it, or has written its backups", Package: "internal/node/recovery", Tests: "TestNoFoundingBesideBackups",
		Edits: []Edit{{"internal/node/recovery/founding.go", "if len(cfg.Join) > 0 ||", "if len(cfg.Join) == 0 ||"}},
	},
}
