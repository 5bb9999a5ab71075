package mutants

func init() { All = append(All, space...) }

// space takes out what bounds a restart, frees the disk, and keeps a node from filling it.
var space = []Mutant{
	{
		Name: "work-not-counted", Fault: "no snapshot is due for the work of applying the log", Package: "cluster/group", Tests: "TestSnapshotIsDue",
		Edits: []Edit{{"cluster/group/compact.go", ` || reaches(uint64(b.Work), uint64(backlogWorkMax))`, ``}},
	},
	{
		Name: "work-not-measured", Fault: "the backlog has no work", Package: "cluster", Tests: "TestBacklogCountsWork",
		Edits: []Edit{{"fsm/fsm.go", `f.now()-began)`, `0*began)`}},
	},
	{
		Name: "stop-without-snapshot", Fault: "a clean stop takes no snapshot", Package: "server", Tests: "TestShutdownLeavesNothingToApply",
		Edits: []Edit{{"server/shutdown.go", `	n.takeLastSnapshot(ctx)
`, ``}},
	},
	{
		Name: "no-reclaim", Fault: "deleted data is not compacted", Package: "cluster", Tests: "TestDeletionFreesTheDisk",
		Edits: []Edit{{"cluster/reclaim.go", `	return r.compact(ctx, (*database.Compaction).Reclaim)`, `	return nil`}},
	},
	{
		Name: "reclaim-keeps-log", Fault: "a compaction leaves the log as long as it is", Package: "cluster", Tests: "TestDeletionFreesTheDisk",
		Edits: []Edit{{"cluster/group/compact.go", `max(g.oldestKept(files, false), files.OldestWithin(files.Bytes))`, `g.oldestKept(files, false)`}},
	},
	{
		Name: "reclaim-compacts-nothing", Fault: "Reclaim starts no compaction", Package: "internal/database", Tests: "TestFullDiskIsNoFailure",
		Edits: []Edit{{"internal/database/compaction.go", `c.compact(ctx, from, end); err != nil {`, `ctx.Err(); err != nil || from == nil {`}},
	},
	{
		Name: "size-from-pebble", Fault: "the size of the database omits the values that a start has found", Package: "internal/database", Tests: "TestDiskBytesAfterReopening",
		Edits: []Edit{{"internal/database/stats.go", `DiskBytes: own,`, `DiskBytes: 0*own + m.DiskSpaceUsage(),`}},
	},
	{
		Name: "full-disk-fails-database", Fault: "a compaction without room stops the node", Package: "internal/database", Tests: "TestFullDiskIsNoFailure",
		Edits: []Edit{{"internal/database/config.go", ` && !errors.Is(err, ErrNoRoom)`, ``}},
	},
	{
		Name: "write-back-without-room", Fault: "a write-back does not wait for room", Package: "internal/database", Tests: "TestFullDiskIsNoFailure",
		Edits: []Edit{{"internal/database/room.go", `for !db.dir.cfg.Room.FitsWriteBack(uint64(l.bytes)) {`, `for l == nil {`}},
	},
	{
		Name: "full-follower-appends", Fault: "a follower appends to a full disk", Package: "cluster", Tests: "TestFullDiskStepsAside",
		Storm: "disk-nearly-full",
		Edits: []Edit{{"internal/raft/transport/inbound.go", `	return g.room.FitsEntries(uint64(bytes))`, `	return g.room.FitsEntries(uint64(bytes)) || bytes >= 0`}},
	},
	{
		Name: "full-leader-appends", Fault: "a leader appends to a full disk", Package: "cluster", Tests: "TestFullLeaderAppendsNothing",
		Edits: []Edit{{"cluster/group/lead.go", `if !g.cfg.Room.FitsEntries(uint64(b.bytes)) {`, `if b.bytes < 0 {`}},
	},
	{
		Name: "low-leader-stays", Fault: "a leader with a low disk keeps the lead", Package: "cluster", Tests: "TestFullDiskStepsAside",
		Edits: []Edit{{"cluster/group/autopilot.go", `		v.g.transferLeadershipIfDiskLow(ctx)
`, ``}},
	},
	{
		Name: "overwrites-pass", Fault: "a cell that is short of disk logs large overwrites", Package: "cluster", Tests: "TestShortCellLogsNoLargeWrites",
		Edits: []Edit{{"cluster/ration.go", `n > rationCommandBytes || n > 0`, `n > 0`}},
	},
	{
		Name: "no-ration", Fault: "a cell that is short of disk logs any number of small writes", Package: "cluster", Tests: "TestRationBoundsSmallWrites",
		Edits: []Edit{{"cluster/ration.go", ` || n > 0 && !r.bytes.AllowN(now, n)`, ` || now.IsZero()`}},
	},
	{
		Name: "empty-write-applied", Fault: "a write whose data the leader has removed is acknowledged", Package: "store", Tests: "TestWithoutRoom",
		Edits: []Edit{{"store/write.go", `	if c.GetNoRoom() {`, `	if false {`}},
	},
	{
		Name: "one-low-disk-stops-all", Fault: "one low voter makes the cell refuse growth", Package: "store", Tests: "TestShortOfDisk",
		Edits: []Edit{{"store/state/budget.go", `low > 0 && sound <= len(r.cluster.GetVoters())/2`, `low > 0`}},
	},
	{
		Name: "majority-rule-at-level-1", Fault: "a cell that release 0.2 may return to ignores a low minority", Package: "store", Tests: "TestLowDiskRefusesGrowth",
		Edits: []Edit{{"store/state/budget.go", `	if r.FeatureLevel() < 2 {`, `	if false {`}},
	},
	{
		Name: "endless-overdraft", Fault: "the records of deletions have no allowance", Package: "store", Tests: "TestDeletionOverdrawsForItsRecord",
		Edits: []Edit{{"store/state/records.go", ` && used+charge <= k.ShareBytes()`, ` && used >= 0`}},
	},
	{
		Name: "overdraft-at-level-1", Fault: "a cell that release 0.2 may return to stores records beyond its budget", Package: "store", Tests: "TestDeletionOverdrawsForItsRecord",
		Edits: []Edit{{"store/state/records.go", `r.FeatureLevel() >= 2 && charge`, `charge`}},
	},
	{
		Name: "ballast-stays", Fault: "a node on a full disk keeps its ballast", Package: "internal/node/resources", Tests: "TestStartOnFullDiskReleasesBallast",
		Edits: []Edit{{"internal/node/resources/volume.go", `	v.needed = true
`, ``}},
	},
	{
		Name: "log-takes-the-floor", Fault: "the log grows until the disk is nearly full", Package: "internal/node/resources", Tests: "TestWritersStopBeforeTheDiskIsFull",
		Edits: []Edit{{"internal/node/resources/volume.go", ` && v.State() != wire.DiskFull
`, `
`}},
	},
	{
		Name: "low-node-keeps-sessions", Fault: "a node with a low disk keeps its sessions", Package: "internal/node/resources", Tests: "TestLowNodeStepsAside",
		Edits: []Edit{{"internal/node/resources/disk.go", `now-soundAt >= drainAfter)`, `now < soundAt)`}},
	},
	{
		Name: "watch-ends-any-drain", Fault: "a disk with room ends the drain of an operator", Package: "internal/node/resources", Tests: "TestLowNodeStepsAside",
		Edits: []Edit{{"internal/node/resources/disk.go", ` && row.Reason == DrainReason`, ``}},
	},
	{
		Name: "stale-node-trusts-operator", Fault: "a node that applies nothing serves a revoked operator", Package: "test/sim", Tests: "TestStaleNodeKeepsRevocations",
		Edits: []Edit{{"internal/node/trust/restart.go", `if r.cfg.IsStale() {`, `if false {`}},
	},
	{
		Name: "change-outwaits-revocation", Fault: "a change that was admitted without a quorum commits for a revoked operator", Package: "test/sim", Tests: "TestCutOffNodeKeepsRevocations",
		Edits: []Edit{{"internal/node/trust/restart.go", `if !current {`, `if true {`}},
	},
	{
		Name: "outvoted-node-serves", Fault: "a node whose state is wrong serves while its repair does not fit", Package: "internal/node/resources", Tests: "TestNodeWithoutRoomForItsRepairIsFull",
		Edits: []Edit{{"internal/node/resources/volume.go", `v.repairBytes = bytes`, `v.repairBytes = 0 * bytes`}},
	},
	{
		Name: "stale-node-trusts-token", Fault: "a node that applies nothing serves a revoked token", Package: "internal/gateway/httpapi", Tests: "TestFullNodeServesNobody",
		Edits: []Edit{{"server/stale.go", `	if s.contact().Loss == 0 && !s.isStale() {`, `	if true {`}},
	},
	{
		Name: "stale-node-keeps-listeners", Fault: "a node that applies nothing keeps its event streams", Package: "internal/gateway/httpapi", Tests: "TestFullNodeServesNobody",
		Edits: []Edit{{"server/stale.go", `s.hasLeader() && !s.isStale()`, `s.hasLeader()`}},
	},
	{
		Name: "full-node-misses-deletions", Fault: "a full node keeps the ballast with which it could store deletions", Package: "internal/node/resources", Tests: "TestFullNodeUsesBallastForDeletions",
		Edits: []Edit{{"internal/node/resources/disk.go", `ExpectDeletions(w.missesDeletions(ctx))`, `ExpectDeletions(false)`}},
	},
	{
		Name: "stranded-node-is-healthy", Fault: "a node without room for its snapshot counts as sound", Package: "internal/node/resources", Tests: "TestNodeWithoutRoomForItsSnapshotIsFull",
		Edits: []Edit{{"internal/node/resources/volume.go", `case v.free < floor, v.stranded, `, `case v.free < floor, `}},
	},
	{
		Name: "full-voter-keeps-vote", Fault: "no spare replaces a voter whose disk is full", Package: "test/sim", Tests: "TestFullVoterCountsAsDown",
		Edits: []Edit{{"cluster/group/autopilot.go", `full[s.ID] = s.disk == wire.DiskFull`, `full[s.ID] = false`}},
	},
	{
		Name: "full-node-keeps-subscribers", Fault: "Redis subscribers stay at a node whose disk is full", Package: "test/sim", Tests: "TestFullVoterCountsAsDown",
		Edits: []Edit{{"server/redis.go", `if n.stale.checkLog() != nil {`, `if false {`}},
	},
	{
		Name: "handoff-fills-disks", Fault: "a handoff begins although it does not fit the target's disks", Package: "internal/leader/cells", Tests: "TestHandoffWaitsForDisks",
		Edits: []Edit{{"internal/leader/cells/room.go", `err == nil && spare < cmd.GetDiskBytes()`, `false`}},
	},
	{
		Name: "repair-without-room", Fault: "a repair at the start fills the disk", Package: "cluster", Tests: "TestRepairNeedsRoom",
		Edits: []Edit{{"cluster/database.go", `if !room.FitsSnapshot(uint64(listed[0].Size)) {`, `if false {`}},
	},
	{
		Name: "value-file-cannot-end", Fault: "a full disk refuses the last write to a file of values", Package: "internal/database", Tests: "TestFullDiskTakesTheEndOfAValueFile",
		Edits: []Edit{{"internal/database/room.go", ` && !mayEndValueFile(p) {`, ` {`}},
	},
}
