package mutants

func init() { All = append(All, disk...) }

// disk takes out what keeps the log whole on disks that lose, tear and rot.
var disk = []Mutant{
	{
		Name: "unsynced", Fault: "the log is not synced before it is answered", Package: "internal/raft/raftlog", Tests: "TestWALSyncsWhatItAnswers", Storm: "power-cut,power-cut-in-sync",
		Edits: []Edit{
			{"internal/raft/raftlog/waldisk.go", "segment.NewFiler(path, l.files)", "segment.NewFiler(path, unsyncedFiles{l.files})"},
			{"internal/raft/raftlog/waldisk.go", "// walLog adds integrity checks, deferred syncs and the mark to the library's log.", `type unsyncedFiles struct{ types.VFS }

func (f unsyncedFiles) Create(dir, name string, size uint64) (types.WritableFile, error) {
	w, err := f.VFS.Create(dir, name, size)
	return unsyncedFile{w}, err
}

func (f unsyncedFiles) OpenWriter(dir, name string) (types.WritableFile, error) {
	w, err := f.VFS.OpenWriter(dir, name)
	return unsyncedFile{w}, err
}

type unsyncedFile struct{ types.WritableFile }

func (unsyncedFile) Sync() error { return nil }

// walLog adds integrity checks, deferred syncs and the mark to the library's log.`},
		},
	},
	{
		Name: "early-ack", Fault: "an entry is committed before the leader's own copy is synced", Package: "test/sim", Tests: "TestAnswersOutliveTheLeadersDisk",
		Edits: []Edit{{"internal/raft/raftlog/deferredsync.go", "if p == nil || index < p.first {", "if p == nil || index < math.MaxUint64 {"}},
	},
	{
		Name: "early-alone", Fault: "a server that commits alone does so before the sync", Package: "cluster", Tests: "TestLeaderSyncsWhileItSends",
		Edits: []Edit{{"cluster/group/voters.go", "r.GetConfiguration().Configuration())) > 1", "r.GetConfiguration().Configuration())) > 0"}},
	},
	{
		Name: "early-config", Fault: "a change of the servers is sent before it is synced", Package: "internal/raft/raftlog", Tests: "TestWhatIsSentEarly",
		Edits: []Edit{{"internal/raft/raftlog/deferredsync.go", "!onlyCommands(logs) || ", ""}},
	},
	{
		Name: "two-unsynced", Fault: "an append follows one that is not synced", Package: "internal/raft/raftlog", Tests: "TestSyncGoesBeforeTheNextWrite",
		Edits: []Edit{{"internal/raft/raftlog/deferredsync.go", "if err := l.WaitForSync(nil); err != nil {", "if err := error(nil); err != nil {"}},
	},
	{
		Name: "term-before-sync", Fault: "a new term begins before the log of the old one is synced", Package: "internal/raft/raftlog", Tests: "TestSyncGoesBeforeTheNextWrite",
		Edits: []Edit{{"internal/raft/raftlog/log.go", "	err := s.log.WaitForSync(nil)\n", "	err := error(nil)\n"}},
	},
	{
		Name: "full-unsynced", Fault: "a segment of the log counts as full before its last append is synced", Package: "internal/raft/raftlog", Tests: "TestWALSyncsLater",
		Edits: []Edit{{"internal/raft/raftlog/waldisk.go", "if err := m.files.runDeferredSync(); err != nil {", "if err := error(nil); err != nil {"}},
	},
	{
		Name: "marks-unsynced", Fault: "a log is said to reach as far as an append whose sync failed", Package: "internal/raft/raftlog", Tests: "TestWALFailedSyncIsNoMark",
		Edits: []Edit{{"internal/raft/raftlog/waldeferred.go", "last := logs[len(logs)-1].Index\n", "last := logs[len(logs)-1].Index\n\t_ = l.recordSynced(last)\n"}},
	},
	{
		Name: "newest-unsynced", Fault: "what a killed process had not synced counts after its restart", Package: "internal/raft/raftlog", Tests: "TestWALNewestAppendIsSyncedAtStart", Storm: "crash,power-cut-in-sync",
		Edits: []Edit{{"internal/raft/raftlog/walcheck.go", "return writeDurably(files, path, name, int64(tail.last), data[tail.last:tail.end])", "return nil"}},
	},
	{
		Name: "torn-append", Fault: "an append that a crash tore is taken for whole", Package: "internal/raft/raftlog", Tests: "TestWALTornAppend", Storm: "power-cut-in-sync",
		Edits: []Edit{{"internal/raft/raftlog/walcheck.go", "return a, binary.LittleEndian.Uint32(data[at+4:]) == crc32.Checksum(data[sumFrom:at], walCRC)", "return a, true"}},
	},
	{
		Name: "log-cut-by-rot", Fault: "a log ends where it has rotted, though synced entries follow", Package: "internal/raft/raftlog", Tests: "TestWALFlippedBits", Storm: "bit-flip",
		Edits: []Edit{{"internal/raft/raftlog/walcheck.go", "		t.damage = next\n", ""}},
	},
	{
		Name: "rotten-commit", Fault: "a log ends where a commit has rotted, though a synced append follows", Package: "internal/raft/raftlog", Tests: "TestWALFlippedBits",
		Edits: []Edit{{"internal/raft/raftlog/walcheck.go", "\t\tif t.detectDamageAfter(data, at) {\n\t\t\treturn t\n\t\t}\n\t\tnext, ok := nextFrame(data, at)", "		next, ok := nextFrame(data, at)"}},
	},
	{
		Name: "record-unchecked", Fault: "a record that has rotted is read", Package: "internal/raft/raftlog", Tests: "TestWALFlippedBits", Storm: "bit-flip",
		Edits: []Edit{{"internal/raft/raftlog/waldisk.go", "if xxhash.Sum64(body) != binary.BigEndian.Uint64(sum) {", "if len(sum) == 0 {"}},
	},
	{
		Name: "segment-full-for-ever", Fault: "a segment that is full, and not listed so, is written to", Package: "internal/raft/raftlog", Tests: "TestWALFullSegmentAtCrash", Storm: "crash-next-segment",
		Edits: []Edit{{"internal/raft/raftlog/walcheck.go", "return meta.CommitState(withRotatedSegment(state, c.last, tail.index))", "return nil"}},
	},
	{
		Name: "small-is-damaged", Fault: "a log that found no room for a segment is taken for damaged", Package: "internal/raft/raftlog", Tests: "TestWALFullDisk",
		Edits: []Edit{{"internal/raft/raftlog/walcheck.go", "c.repair = func() error { return files.Delete(path, name) }\n\t\t\treturn nil", "_ = files.Delete"}},
	},
	{
		Name: "snapshot-end-unknown", Fault: "the log store does not answer for the last index of the newest snapshot", Package: "cluster", Tests: "TestFollowerKeepsUpAfterSnapshot",
		Edits: []Edit{{"internal/raft/raftlog/boundary.go", "case index == end.Index && index > 1:", "case false:"}},
	},
	{
		Name: "old-snapshot-installed", Fault: "a follower installs a snapshot that is older than its state", Package: "cluster", Tests: "TestFollowerKeepsUpAfterSnapshot",
		Edits: []Edit{{"internal/raft/transport/inbound.go", "			g.handleSnapshot(rpc, req)\n", "			g.deliver(rpc)\n"}},
	},
	{
		Name: "snapshots-overlap", Fault: "a follower's own snapshot ends after a newer one that it has installed", Package: "cluster", Tests: "TestOwnSnapshotDoesNotEndAfterANewerOne",
		Edits: []Edit{{"cluster/group/compact.go", "		return nil, false\n", "		return func() {}, true\n"}},
	},
	{
		Name: "needed-follower-paused", Fault: "a follower that commits need gets its entries in batches", Package: "internal/raft/transport", Tests: "TestFollowerFaultDelaysOneCommit",
		Edits: []Edit{{"internal/raft/transport/pace.go", "return ahead >= len(voters)/2 //", "return true //"}},
	},
	{
		Name: "spare-stays-spare", Fault: "a follower that has overtaken a slow follower finishes its pause", Package: "internal/raft/transport", Tests: "TestFollowerFaultDelaysOneCommit",
		Edits: []Edit{{"internal/raft/transport/pace.go", " || id == from && !p.isSpare(id)", " || id == \"\""}},
	},
	{
		Name: "backlog-unbounded", Fault: "a spare follower lacks more than one request holds", Package: "internal/raft/transport", Tests: "TestPauseEndsEarly",
		Edits: []Edit{{"internal/raft/transport/pace.go", "if p.hasBacklog(w) || ", "if "}},
	},
	{
		Name: "awaited-not-expedited", Fault: "a spare follower applies an awaited command after its pause", Package: "cluster/group", Tests: "TestAwaitedBatchIsExpedited",
		Edits: []Edit{{"cluster/group/proposer.go", "\tif awaited {\n\t\tp.expedite()\n\t}\n", ""}},
	},
	{
		Name: "pre-vote-once", Fault: "a follower with a shorter log delays an election", Package: "internal/raft/transport", Tests: "TestElectionWithUnequalLogs",
		Edits: []Edit{{"internal/raft/transport/prevote.go", "\t\tclose(p.repeat)\n", ""}},
	},
	{
		Name: "stream-not-confirmed", Fault: "a server does not confirm the append stream of a leader of release 0.2", Package: "internal/raft/transport", Tests: "TestPreambleConfirmsAppendStream",
		Edits: []Edit{{"internal/raft/transport/layer.go", ", AppendStream: theirs.GetAppendStream()}", "}"}},
	},
	{
		Name: "stream-always-succeeds", Fault: "an append stream acknowledges a rejected request", Package: "internal/raft/transport", Tests: "TestAppendStream",
		Edits: []Edit{{"internal/raft/transport/appendframe.go", "Success: b[16] == 1", "Success: true"}},
	},
	{
		Name: "zeros-over-entries", Fault: "zeros are written over the end of an append", Package: "internal/raft/raftlog", Tests: "TestZeroingFile",
		Edits: []Edit{{"internal/raft/raftlog/walzero_linux.go", "\tf.written = end\n", ""}},
	},
	{
		Name: "fast-decode-drops-field", Fault: "the fast decoder ignores a field of a Write", Package: "fsm", Tests: "FuzzUnmarshalEntry",
		Edits: []Edit{{"fsm/fastdecode.go", "\t\tw.Follows = v != 0\n\tdefault:\n\t\treturn false\n", "\t\tw.Follows = v != 0\n"}},
	},
	{
		Name: "discarded-stays", Fault: "a follower waits for entries that it discarded for a snapshot", Package: "internal/raft/raftlog", Tests: "TestDiscardedEntriesMatchNoTerm",
		Edits: []Edit{{"internal/raft/raftlog/log.go", "l.discarded.Store(last)", "l.discarded.Store(0)"}},
	},
	{
		Name: "commit-beyond-request", Fault: "a follower commits entries that it has not compared with the leader's", Package: "internal/raft/transport", Tests: "TestTrimAppend",
		Edits: []Edit{{"internal/raft/transport/inbound.go", "min(req.LeaderCommitIndex, req.PrevLogEntry+uint64(len(req.Entries)))", "max(req.LeaderCommitIndex, 0)"}},
	},
	{
		Name: "behind-is-healthy", Fault: "a voter that is far behind counts towards failure tolerance", Package: "server", Tests: "TestStatusReportsVoterThatIsBehind",
		Edits: []Edit{{"internal/operator/status.go", "if applied+LagMax >= newest {", "if true {"}},
	},
	{
		Name: "unfinished-stays", Fault: "a snapshot for which there was no room keeps the room that it took", Package: "internal/raft/raftlog", Tests: "TestUnfinishedSnapshotsAreRemoved",
		Edits: []Edit{{"internal/raft/raftlog/snapshots.go", "	return s.removeLocked()\n}\n\ntype tidySink", "	return nil\n}\n\ntype tidySink"}},
	},
}
