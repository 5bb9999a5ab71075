package mutants

// All mutants. A rule is taken out at each place that keeps it: a guard whose
// twin stands would only show that the twin works.
var All = []Mutant{
	{
		// Commands whose outcome was lost are proposed again, and reach the
		// state machine twice.
		Name: "dedup", Fault: "a seq that is settled is applied again", Package: "store", Tests: "TestSessionsDoNotGrowWithTheirVisitors", Nemesis: "sever,move-leader",
		Edits: []Edit{
			{"store/call.go", "case p != nil:", "case p != nil && seq == 0:"},
			{"store/call.go", "case seq < w.Ack:", "case false:"},
			{"store/call.go", "case seq <= w.Last:", "case false:"},
			{"store/call.go", "case prev != w.Last:", "case false:"},
			noConditionEdit, // R1 would refuse the copy, too
		},
	},
	{
		// An owner that was fenced and does not know it goes on serving. Here it
		// is the news that are late; a process that slept past its failover learns
		// them within milliseconds of waking up.
		Name: "stale-owner", Fault: "epoch, incarnation and previous seq are not checked", Package: "store", Tests: "TestPivot", Nemesis: "fence-late",
		Edits: []Edit{
			{"store/session.go", "case s.Epoch != c.GetEpoch():", "case false:"},
			{"store/session.go", "case s.Owner != state.OwnerOf(c.GetOwner()) || !r.IsValid(s.Owner):", "case false:"},
			{"store/state/workers.go", "if !r.IsValidOwner(m.GetOwner()) {", "if false {"},
			{"store/call.go", "case prev != w.Last:", "case false:"},
			noConditionEdit, // R1 would refuse the former owner's writes, too
		},
	},
	{
		Name: "no-epoch-check", Fault: "an owner's commands of an earlier epoch are taken", Package: "store", Tests: "TestPivot",
		Edits: []Edit{{"store/session.go", "case s.Epoch != c.GetEpoch():", "case false:"}},
	},
	{
		Name: "no-incarnation-check", Fault: "a fenced incarnation's commands are taken", Package: "store", Tests: "TestRecover",
		Edits: []Edit{{"store/session.go", "case s.Owner != state.OwnerOf(c.GetOwner()) || !r.IsValid(s.Owner):", "case false:"}},
	},
	{
		Name: "no-previous-seq", Fault: "a write is applied though the one before it was not", Package: "test/explore", Tests: "TestScenarios",
		Edits: []Edit{{"store/call.go", "case prev != w.Last:", "case false:"}},
	},
	{
		Name: "built-on-refused-write", Fault: "a write is applied though its handler saw one that was refused", Package: "internal/worker", Tests: "TestRefusedMemberDiscardsWhatBuiltOnIt",
		Edits: []Edit{ // within one client's writes, either check is enough
			{"store/call.go", "case prev != w.Last:", "case false:"},
			{"store/write.go", "return s.Change == tx.Position()-1", "return true"},
		},
	},
	{
		Name: "read-marker", Fault: "a fenced incarnation's reads are confirmed", Package: "store", Tests: "TestEmptyCommands",
		Edits: []Edit{{"store/state/workers.go", "if !r.IsValidOwner(m.GetOwner()) {", "if false {"}},
	},
	{
		Name: "dedup-lost-in-snapshot", Fault: "cached replies do not survive a snapshot", Package: "store", Tests: "TestOneUserDoesNotEvictReplies",
		Edits: []Edit{{
			"store/state/snapshot.go", "\t\trow.Key, row.Value = r.Key, r.Value\n",
			"\t\tif _, key := table.Key(r.Key[1:]).CutUint(); r.Key[0] == 3 && key[0] == replies.ID {\n\t\t\treturn nil\n\t\t}\n\t\trow.Key, row.Value = r.Key, r.Value\n",
		}},
	},
	{
		Name: "cache-keeps-answers", Fault: "a cached log entry keeps what was answered to it", Package: "internal/raft/raftlog", Tests: "TestLogCacheKeepsEntriesOnly",
		Edits: []Edit{{"internal/raft/raftlog/cache.go", "kept := *e // e is part of raft's future, which holds the entry's results\n\t\tc.ring[e.Index%logCacheEntries] = &kept", "c.ring[e.Index%logCacheEntries] = e"}},
	},
	{
		Name: "sleep-is-the-disks", Fault: "a node that was stopped for long takes its sleep for the disk's", Package: "internal/raft/raftlog", Tests: "TestGuardReportsWhileTheWriteHangs",
		Edits: []Edit{{"internal/raft/raftlog/awaketimer.go", "awakeSteps = 4", "awakeSteps = 1"}},
	},
	{
		Name: "packed-forgets", Fault: "a session at rest forgets its highest attachment, and a late Attach opens it again", Package: "store", Tests: "TestAttachNumbers",
		Edits: []Edit{{"store/state/tx.go", "\t\t\tSessions.Put(tx, s)\n", "\t\t\ts.AttachHigh *= uint64(one(s.HasAttachedClient()))\n\t\t\tSessions.Put(tx, s)\n"}},
	},
	{
		Name: "packed-in-use", Fault: "the rows of a session at rest are not packed", Package: "store/table", Tests: "TestSmallEntriesShareBlocks",
		Edits: []Edit{{"store/table/memory.go", "blockBytesMax = 1024", "blockBytesMax = 1"}},
	},
	{
		Name: "decoded-header-outlives-row", Fault: "the decoded header of a session outlives a change of its row", Package: "store", Tests: "TestRecover",
		Edits: []Edit{{"store/table/table.go", "\t\ttx.decoded.drop(tx.fullKey)\n", ""}},
	},
	{
		Name: "view-sees-later-changes", Fault: "a block is changed in place although a view shares it", Package: "store/table", Tests: "TestMemoryEqualsMap",
		Edits: []Edit{{"store/table/memory.go", "\tm.generation.Add(1)\n", ""}},
	},
	{
		Name: "index-has-its-own", Fault: "the indexes keep the entries of a session's former row", Package: "store", Tests: "TestReturningClientDisplacesNobody",
		Edits: []Edit{{"store/table/index.go", "\tif old != nil {\n\t\ttx.engine.Delete(old)", "\tif now == nil {\n\t\ttx.engine.Delete(old)"}},
	},
	{
		Name: "crumbs", Fault: "a snapshot's block may hold any number of parts", Package: "fsm", Tests: "TestCrumbsAllocateLittle",
		Edits: []Edit{{"fsm/backup_file.go", "blockItemsMax = itemsMax + blockBytes/2", "blockItemsMax = 1 << 40"}},
	},
	{
		Name: "log-ignores-the-database", Fault: "a large database keeps no more log than a small one", Package: "cluster/group", Tests: "TestEntriesKept",
		Edits: []Edit{{"cluster/group/compact.go", ", b.Snapshot/10/entryBytes)", ", 0)"}},
	},
	{
		Name: "leads-while-it-closes", Fault: "a leader that closes leads until its snapshot is written", Package: "cluster", Tests: "TestCloseDuringSnapshot",
		Edits: []Edit{{"cluster/group/group.go", "g.compacts.Go(func() { g.compactLoop(g.ctx) })", "g.wg.Go(func() { g.compactLoop(g.ctx) })"}},
	},
	{
		Name: "not-attested", Fault: "a pivot is taken without the source's freeze", Package: "store", Tests: "TestPivotConditions",
		Edits: []Edit{{"store/migration.go", "case tx.IsValidOwner(m.Source) && c.GetAttested() != m.Id:", "case false:"}},
	},
	{
		Name: "stale-snapshot", Fault: "a pivot is taken though the row changed behind the snapshot", Package: "store", Tests: "TestPivotConditions",
		Edits: []Edit{{"store/migration.go", "code != wire.Code_TARGET_STALE && c.GetChange() != s.Change", "false"}},
	},
	{
		Name: "pivot-late", Fault: "a pivot is taken past its deadline", Package: "test/explore", Tests: "TestScenarios",
		Edits: []Edit{{"store/migration.go", "case tx.TimeUS() > m.DeadlineUs:", "case false:"}},
	},
	{
		Name: "pivot-epoch", Fault: "a pivot is taken in another epoch, from another owner", Package: "store", Tests: "TestPivotChecksEpochAndOwner",
		Edits: []Edit{
			{"store/migration.go", "case s.Epoch != m.SourceEpoch:", "case false:"},
			{"store/migration.go", "case s.Owner != state.OwnerOf(m.Source):", "case false:"},
		},
	},
	{
		Name: "pivot-to-the-dead", Fault: "a pivot is taken to a fenced target", Package: "store", Tests: "TestPivotConditions",
		Edits: []Edit{{"store/migration.go", "\t\treturn wire.Code_CHANGE_MISMATCH\n\t}\n\treturn code", "\t\treturn wire.Code_CHANGE_MISMATCH\n\t}\n\tif code == wire.Code_TARGET_STALE {\n\t\treturn wire.Code_OK\n\t}\n\treturn code"}},
	},
	{
		Name: "pivot-after-abort", Fault: "an aborted migration can pivot", Package: "test/explore", Tests: "TestScenarios",
		Edits: []Edit{{"store/migration.go", "case m.Phase == wire.Phase_PHASE_BEGUN:\n\t\tif res.Code = checkPivot", "case !hasPivoted(m):\n\t\tif res.Code = checkPivot"}},
	},
	{
		Name: "two-migrations", Fault: "a session may be in two migrations at once", Package: "test/explore", Tests: "TestScenarios",
		Edits: []Edit{{"store/migration.go", "case s.Migration != 0:", "case false:"}},
	},
	{
		Name: "token-of-the-past", Fault: "a used, expired or revoked token is taken", Package: "migrate",
		Edits: []Edit{{"migrate/token.go", "switch StateOfToken(m, nowUS) {", "switch TokenActive {"}},
	},
	{
		Name: "assign-over-owner", Fault: "a session that has a valid owner is given another", Package: "test/explore", Tests: "TestScenarios",
		Edits: []Edit{{"store/session.go", "case tx.IsValid(s.Owner):", "case false:"}},
	},
	{
		Name: "assign-leaves-migration", Fault: "a reassigned session's migration lives on", Package: "test/explore", Tests: "TestScenarios",
		Edits: []Edit{{"store/session.go", "\tabortMigrationOf(tx, s, \"session reassigned\")\n", ""}},
	},
	{
		Name: "epoch-reset", Fault: "epochs start from the beginning when a session is opened again", Package: "store", Tests: "TestEpochsRise",
		Edits: []Edit{{"store/state/owner_history.go", "\ts.Owner, s.Epoch = to, c.Epoch\n", "\tc.Epoch = s.Epoch + 1\n\ts.Owner, s.Epoch = to, c.Epoch\n"}},
	},
	{
		Name: "expiry-while-attached", Fault: "a session expires though a client is attached", Package: "store", Tests: "TestExpire",
		Edits: []Edit{{"store/close.go", "case s.IsInUse() || s.ExpiresUS > tx.TimeUS():", "case s.ExpiresUS > tx.TimeUS():"}},
	},
	{
		Name: "delayed-attach", Fault: "a delayed Attach undoes a later Detach", Package: "test/explore", Tests: "TestScenarios",
		Edits: []Edit{{"store/attach.go", "case c.GetNumber() > s.AttachHigh:", "case true:"}},
	},
	{
		Name: "delayed-detach", Fault: "a delayed Detach closes a later attachment", Package: "test/explore", Tests: "TestScenarios",
		Edits: []Edit{{"store/attach.go", "return a.Number == c.GetNumber()", "return a.Number >= c.GetNumber()"}},
	},
	{
		Name: "revived-session", Fault: "a delayed Open brings a closed session back", Package: "store", Tests: "TestClose",
		Edits: []Edit{{"store/open.go", "cmp.Or(tx.ClosedRecord(id, c.GetNonce()), ", "cmp.Or("}},
	},
	{
		Name: "time-runs-back", Fault: "log time follows whoever leads", Package: "store", Tests: "TestRecordIsKeptForItsLife",
		Edits: []Edit{{"store/state/tx.go", "max(tx.progress.timeUS, SaturatingAdd(e.GetTimeUs(), tx.JumpedUS()))", "e.GetTimeUs() + tx.JumpedUS()"}},
	},
	{
		Name: "wall-clock", Fault: "log time comes from the leader's wall clock", Package: "test/sim", Tests: "TestWallClockSteps",
		Edits: []Edit{{"cluster/group/lead.go", "TimeUs:   r.LogTimeUS(g.cfg.Clock),", "TimeUs:   uint64(g.cfg.Clock.Wall().UnixMicro()),"}},
	},
	{
		Name: "unknown-skipped", Fault: "an unknown command passes as readable", Package: "fsm",
		Edits: []Edit{{"fsm/entry.go", "if !store.CanApply(c) {", "if !store.CanApply(c) && c == nil {"}},
	},
	{
		Name: "snapshot-unchecked", Fault: "a damaged block of a snapshot is restored", Package: "fsm",
		Edits: []Edit{{"fsm/backup_file.go", "if xxhash.Sum64(b.comp.Bytes()) != binary.BigEndian.Uint64(header[8:]) {", "if false {"}},
	},
	{
		Name: "activation-with-a-gap", Fault: "an activation advances past what it has not seen", Package: "internal/worker", Tests: "TestClaimInsists",
		Edits: []Edit{{"internal/worker/settle.go", "case s.stale || res.GetDuplicate() || res.GetBefore() != s.act.change || res.GetDigest() != cmd.GetWrite().GetDigest():", "case false:"}},
	},
	{
		Name: "unfreeze-unasked", Fault: "a source goes on serving before the log has decided", Package: "internal/worker", Tests: "TestLiveStateOfAnotherSnapshot",
		Edits: []Edit{{"internal/worker/source.go", `		if claim.GetCode() != wire.Code_OK {
			s.finishMove()
			return res[0].GetMigration()
		}
`, ""}},
	},
	{
		Name: "older-claim", Fault: "an abort whose answer comes late takes the activation back", Package: "internal/worker", Tests: "TestWriteOvertakesTheAbort",
		Edits: []Edit{{"internal/worker/source.go", "case s.isBusy() && f.last == 0, s.act != nil && claim.GetPosition() < s.act.last:", "case s.isBusy() && f.last == 0:"}},
	},
	{
		Name: "read-overtakes-write", Fault: "a query does not wait for its client's earlier writes", Package: "internal/worker", Tests: "TestQueryWaitsForItsClientsEarlierWrite",
		Edits: []Edit{{"internal/worker/read.go", "if seq < r.seq && !w.abandoned {", "if seq < r.seq && !w.abandoned && seq == 0 {"}},
	},
	{
		// An owner that slept past its failover answers what it finds in its
		// socket.
		Name: "early-clock", Fault: "the lease's clock is read before the query arrives",
		Package: "internal/worker", Tests: "TestReadsOfPausedOwners", Nemesis: "oversleep",
		Edits: []Edit{
			{"internal/worker/requests.go", `		f, err := att.link.Recv()
`, `		att.left, att.holds = w.leaseLeft(w.Incarnation())
		f, err := att.link.Recv()
`},
			{"internal/worker/read.go", `	left, ok := s.w.leaseLeft(rd.act.owner.GetIncarnation())`, `	left, ok := rd.att.left, rd.att.holds`},
			{"internal/worker/session.go", `	link           Link
`, `	link           Link
	left   time.Duration
	holds  bool
`},
		},
	},
	{
		// An answer is under way for longer than the lease lasts that it was given
		// under.
		Name: "no-receiver-check", Fault: "the client takes answers under leases whenever they come",
		Package: "internal/client", Tests: "TestModel", Nemesis: "late-answers", Client: true,
		Edits: []Edit{{"internal/client/responses.go", `	if m.boot.read(now)-p.bootAt < left {`, `	if left > 0 {`}},
	},
	{
		Name: "receiver-clock-kept", Fault: "the client holds an answer under a lease against a former reading of its clock", Package: "internal/client", Tests: "TestLeaseAnswerAfterASleep",
		Edits: []Edit{{"internal/client/responses.go", "m.boot.read(now)-p.bootAt", "m.boot.before(now)-p.bootAt"}},
	},
	{
		Name: "lower-epoch", Fault: "a client takes answers of an epoch that is over", Package: "internal/client", Tests: "TestStaleEpochIsIgnored",
		Edits: []Edit{{"internal/client/responses.go", "if resp.GetEpoch() < m.epoch {", "if false {"}},
	},
	{
		Name: "all-paused-at-once", Fault: "any number of sessions is transferred at once", Package: "internal/leader/director", Tests: "TestFewTransfersAtOnce",
		Edits: []Edit{{"internal/leader/director/gate.go", " && g.hasRoomFor(g.queue[0].m, r.cfg.TransfersMax)", ""}},
	},
	{
		Name: "slow-transfers-block", Fault: "transfers that take long keep others waiting", Package: "internal/leader/director", Tests: "TestSlowTransfersHoldUpNobody",
		Edits: []Edit{{"internal/leader/director/gate.go", "const slowTransfer = 100 * time.Millisecond", "const slowTransfer = time.Hour"}},
	},
	{
		Name: "transfer-of-an-ended-move", Fault: "a move that ended while it waited is transferred", Package: "internal/leader/director", Tests: "TestMoveEndsBeforeItsTransfer",
		Edits: []Edit{{"internal/leader/director/gate.go", "if _, ok := r.moves[q.m]; !ok {", "if false {"}},
	},
	{
		Name: "deaf-source", Fault: "a source whose target is silent does not learn that the move was aborted", Package: "internal/worker", Tests: "TestTransferToASilentTarget",
		Edits: []Edit{{"internal/worker/transfer.go", "	t.late = late\n", ""}},
	},
	{
		Name: "misses-a-move", Fault: "a client that stands by is sent away where its owner was lost right after a move", Package: "internal/worker", Tests: "TestStandbyMissesAMove",
		Edits: []Edit{{"internal/worker/standby.go", " && st.OwnedThroughMigration(sb.req.GetSession())", ""}},
	},
	{
		Name: "connection-remembers", Fault: "a connection counts sessions that have left it", Package: "internal/client", Tests: "TestConnectionsAndTheirSessions",
		Edits: []Edit{{"rpcnet/server.go", "	delete(st.conn.sessions, st)\n", ""}},
	},
	{
		Name: "connection-without-end", Fault: "a connection carries any number of sessions", Package: "rpcnet", Tests: "TestConnectionIsFull",
		Edits: []Edit{{"rpcnet/conns.go", "	full := !st.conn.relayed &&", "	full := false &&"}},
	},
	{
		Name: "silence-at-once", Fault: "a worker renews its lease only while a leader is heard", Package: "test/sim", Tests: "TestReadsRideThroughElections",
		Edits: []Edit{{"internal/raft/lease/holder.go", "return now-h.leaderContact > SilenceLeases*Patience(t)", "return now-h.leaderContact > t/2"}},
	},
	{
		Name: "no-self-fence", Fault: "a worker whose machine has slept goes on", Package: "test/sim", Tests: "TestSuspendedMachine",
		Edits: []Edit{{"internal/node/incarnation/renewer.go", "return after-before > lease.Margin", "return false && after > before"}},
	},
	{
		Name: "owner-on-a-bad-disk", Fault: "a node that is silent, as its disk hangs, keeps its sessions", Package: "test/sim", Tests: "TestBadDiskOfOneServer",
		Edits: []Edit{{"server/node.go", ", OnIsolated: n.onIsolated", ""}},
	},
	{
		Name: "withdrawal-of-one-round", Fault: "a withdrawal counts only in the round in which it came", Package: "internal/raft/lease", Tests: "TestPollWithAServerThatFallsSilent",
		Edits: []Edit{{"internal/raft/lease/poll.go", "return a.Withdrawn || a.round == round", "return a.round == round"}},
	},
	{
		Name: "poll-until-it-dies", Fault: "a leader that asked for withdrawals suspects a worker that came back for as long as it lives", Package: "internal/raft/lease", Tests: "TestPollOfAWorkerThatComesBack",
		Edits: []Edit{{"internal/raft/lease/poll.go", "	p.withdrawing = p.withdrawing && p.isOut\n", ""}},
	},
	{
		Name: "short-rounds", Fault: "servers more than 50 ms away from the leader have no say in a poll: no worker is ever fenced", Package: "internal/raft/lease", Tests: "TestPoll",
		Edits: []Edit{{"internal/raft/lease/poll.go", "		p.wait = min(2*p.wait, max(pollRound, p.t/2))\n", ""}},
	},
	{
		Name: "epochs-of-a-former-cluster", Fault: "a restored cluster counts epochs on where its backup ended", Package: "store", Tests: "TestRecover",
		Edits: []Edit{{"store/recovery.go", "tx.RaiseEpochs(next + state.EpochLeap)", "tx.RaiseEpochs(next)"}},
	},
	{
		Name: "owners-of-a-former-cluster", Fault: "a restored cluster assigns while leases of the former one may run", Package: "store", Tests: "TestRecoveredClusterRestsBeforeItAssigns",
		Edits: []Edit{{"store/state/cluster.go", "return r.TimeUS() < r.AssignAfterUS() }", "return false }"}},
	},
	{
		Name: "incarnations-of-a-former-cluster", Fault: "a restored cluster fences no worker", Package: "store", Tests: "TestRecover",
		Edits: []Edit{{"store/recovery.go", "range tx.Workers() {", "range tx.Workers()[:0] {"}},
	},
	// What follows are the rules whose want was a counterexample to a draft; see
	// test/explore/ledger_test.go.
	{
		Name: "epoch-of-index", Fault: "an epoch is the index of its entry", Package: "test/explore", Tests: "TestScenarios",
		Edits: []Edit{{"store/state/progress.go", "tx.progress.epochs++", "tx.progress.epochs = max(tx.progress.epochs, tx.Index())"}},
	},
	{
		Name: "assign-any-epoch", Fault: "an Assign does not name the epoch that it replaces", Package: "test/explore", Tests: "TestScenarios",
		Edits: []Edit{{"store/session.go", "case s.Epoch != epoch:", "case false:"}},
	},
	{
		Name: "assign-keeps-attachments", Fault: "attachments outlive their epoch", Package: "test/explore", Tests: "TestScenarios",
		Edits: []Edit{{"store/session.go", "\tdetachAllClients(tx, s, c.GetReturnUs())\n", ""}},
	},
	{
		Name: "pivot-keeps-attachments", Fault: "attachments outlive a pivot", Package: "test/explore", Tests: "TestScenarios",
		Edits: []Edit{{"store/migration.go", "\tdetachAllClients(tx, s, returnUS)\n", "\t_ = returnUS\n"}},
	},
	{
		Name: "one-window", Fault: "seqs are counted by session, not by client instance", Package: "test/explore", Tests: "TestScenarios",
		Edits: []Edit{{"store/call.go", "\tw := findAttached(s, from.GetInstance(), res)\n", "\tw := findAttached(s, from.GetInstance(), res)\n\tif w != nil {\n\t\tw = &s.Windows[0]\n\t}\n"}},
	},
	{
		Name: "any-place", Fault: "a worker is succeeded at once by a start on another machine", Package: "test/explore", Tests: "TestScenarios",
		Edits: []Edit{{"store/worker.go", " && !provesEndOf(c.GetPlace(), old.Place):", " && false:"}},
	},
	{
		Name: "attach-refused-for-space", Fault: "a full cluster refuses control commands", Package: "store", Tests: "TestByteBudget",
		Edits: []Edit{{"store/attach.go", "\tif code := checkClient(", "\tif tx.WouldExceedBudget(1) {\n\t\treturn wire.Code_BUDGET_EXCEEDED\n\t}\n\tif code := checkClient("}},
	},
	{
		Name: "errors-not-kept", Fault: "the outcome of a handler that failed is not kept", Package: "test/explore", Tests: "TestScenarios",
		Edits: []Edit{{"store/call.go", "\ttx.AddReply(s, w, p)\n", "\tif w.Last = max(w.Last, p.Seq); p.Code == wire.Code_OK {\n\t\ttx.AddReply(s, w, p)\n\t}\n"}},
	},
	{
		Name: "detach-once", Fault: "a Detach that the log had no room for is not repeated", Package: "internal/worker", Tests: "TestDetachServesNothing",
		Edits: []Edit{{"internal/worker/attach.go", "		retry: true,\n", ""}},
	},
	{
		Name: "serves-the-detached", Fault: "a client is served while its Detach is with the log", Package: "internal/worker", Tests: "TestOrderOfClients",
		Edits: []Edit{{"internal/worker/attach.go", "				s.removeClient(att.name)\n", ""}},
	},
	{
		Name: "activates-under-freeze", Fault: "a result activates a session that is frozen", Package: "internal/worker", Tests: "TestAttachAnsweredUnderFreeze",
		Edits: []Edit{{"internal/worker/attach.go", "			case s.freeze != nil:\n", "			case false:\n"}},
	},
	{
		Name: "orphans-stay", Fault: "a warm client that left stays attached after the pivot", Package: "internal/worker", Tests: "TestWarmClientGoneAtThePivot",
		Edits: []Edit{{"internal/worker/target.go", "		s.detachClientsWithoutStream()\n	}\n	for client, c := range in.warm {", "	}\n	for client, c := range in.warm {"}},
	},
	{
		Name: "proof-of-a-former-life", Fault: "the proof that a process has ended also ends later incarnations of its worker", Package: "server", Tests: "TestNoticeEndsOneIncarnation",
		Edits: []Edit{{"internal/node/incarnation/death.go", "d.ended[worker] == incarnation", "d.ended[worker] != 0"}},
	},
	{
		Name: "any-proof", Fault: "any message ends a node's incarnation that says so", Package: "server", Tests: "TestNoticeEndsOneIncarnation",
		Edits: []Edit{{"internal/node/incarnation/death.go", " || !bytes.Equal(row.GetNonce(), notice.Hash())", " || bytes.Equal(nil, notice.Hash())"}},
	},
	{
		Name: "reported-alive", Fault: "a supervisor reports the end of its node before the node has ended", Package: "internal/node/supervise", Tests: "TestDeathIsReported", OwnBuild: true,
		Edits: []Edit{{"internal/node/supervise/supervisor_linux.go", "		if ended {\n", "		if ended || len(held.To) > 0 {\n"}},
	},
	{
		Name: "survivor-reported", Fault: "a supervisor takes the end of a shell for that of the node which the shell has started", Package: "internal/node/supervise", Tests: "TestGrandchildIsNotSupervised",
		Edits: []Edit{{"internal/node/supervise/link_linux.go", "senderPID(oob[:oobSize]) == pid &&", "senderPID(oob[:oobSize]) != 0 &&"}},
	},
	{
		Name: "restart-withdraws", Fault: "a server that has restarted withdraws at once", Package: "internal/raft/lease",
		Edits: []Edit{{"internal/raft/lease/server.go", "quiet: now + bound, bound: bound}", "quiet: now, bound: bound}"}},
	},
	{
		Name: "bound-falls-at-once", Fault: "a server that restarts forgets promises that were longer than the last", Package: "internal/raft/lease",
		Edits: []Edit{{"internal/raft/lease/server.go", "			if until > now+t {\n", "			if false && until > now+t {\n"}},
	},
	{
		Name: "former-voters-forgotten", Fault: "a worker is fenced while it holds a lease from former voters", Package: "internal/raft/lease",
		Edits: []Edit{{"internal/raft/lease/poll.go", "\t\tif p.countMatchingVoters(voters, match) < blockingMinority(len(voters)) {\n", "\t\tif false && p.countMatchingVoters(voters, match) < blockingMinority(len(voters)) {\n"}},
	},
	{
		Name: "promise-after-withdrawal", Fault: "a server promises what it has agreed to fence", Package: "internal/raft/lease",
		Edits: []Edit{{"internal/raft/lease/server.go", "	case s.withdrawn[r.Incarnation]:\n		return wire.Code_LEASE_WITHDRAWN\n", ""}},
	},
	{
		Name: "grant-in-any-config", Fault: "a server promises in a configuration of voters that is not its own", Package: "internal/raft/lease",
		Edits: []Edit{{"internal/raft/lease/server.go", "case f.Logged != r.Config || f.Applied != r.Config:", "case false:"}},
	},
	{
		Name: "expects-what-is-over", Fault: "a target waits forever for a move that ended while it learned of it", Package: "internal/worker", Tests: "TestExpectedAsItEnds",
		Edits: []Edit{{"internal/worker/target.go", "	// The migration's end may have been applied already, and then no event would\n\t// remove it.\n	t.rejectIfMigrationEnded(key)\n", ""}},
	},
	{
		Name: "open-by-a-stale-clock", Fault: "the first session of a cluster that was idle is refused as too late", Package: "internal/worker", Tests: "TestOpenByAStaleClock",
		Edits: []Edit{{"internal/worker/locate/open.go", "!= wire.Code_OPEN_TOO_LATE || again {", "!= wire.Code_OPEN_TOO_LATE || !again {"}},
	},
	{
		Name: "opened-without-secret", Fault: "a repeated Open attaches with any secret", Package: "internal/worker", Tests: "TestRepeatedOpenNeedsTheSecret",
		Edits: []Edit{{"internal/worker/open.go", "code == wire.Code_OK && !secretMatches(", "code == wire.Code_OK && row == nil && !secretMatches("}},
	},
	{
		Name: "another-user-resumes", Fault: "a session's secret lets in any user", Package: "store", Tests: "TestIdentityIsNotInherited",
		Edits: []Edit{{"store/attach.go", "s.Identity != identity &&", "identity == \"\" &&"}},
	},
	{
		Name: "quota-of-one-more", Fault: "a user may have a session more than its quota", Package: "store", Tests: "TestIdleSessionGivesWay",
		Edits: []Edit{{"store/state/usage.go", "uint64(a.Sessions)+uint64(sessions) >", "uint64(a.Sessions) >"}},
	},
	{
		Name: "open-token-twice", Fault: "an open token opens any number of sessions", Package: "server", Tests: "TestOpenTokenOpensOneSession",
		Edits: []Edit{{"internal/worker/open.go", "nonce = who.Nonce", "nonce = f.GetNonce()"}},
	},
	{
		Name: "displaced-closes", Fault: "a client closes the session after it was displaced", Package: "internal/worker", Tests: "TestDisplacedClientClosesNothing",
		Edits: []Edit{{"internal/worker/attach.go", "s.act == nil || q == nil || q.att != att {\n				link.Bye(", "s.act == nil || q != q {\n				link.Bye("}},
	},
	{
		Name: "handshakes-without-end", Fault: "any number of handshakes are worked on at once", Package: "internal/client", Tests: "TestHerd",
		Edits: []Edit{{"internal/net/connlimit/slots.go", "if p.busy >= p.Max {", "if false {"}},
	},
	{
		Name: "crowd-is-impatient", Fault: "a handshake that waits in a crowd is given up as soon as another", Package: "internal/client", Tests: "TestHerd",
		Edits: []Edit{{"rpcnet/pool.go", "if storm {", "if storm && p.closed {"}},
	},
	{
		Name: "crowd-forgets", Fault: "a crowd is over for who has reached the successor", Package: "internal/client", Tests: "TestStormOutlastsTheSuccessorsWord",
		Edits: []Edit{{"internal/client/storm.go", "if now < s.endsAt {", "if false {"}},
	},
	{
		Name: "crowd-hangs-up", Fault: "connections end in a crowd after as short a silence as elsewhere", Package: "rpcnet", Tests: "TestStormOutlastsAPause",
		Edits: []Edit{{"rpcnet/pool.go", "if storm && p.cfg.StormQUIC != nil {", "if false {"}},
	},
	{
		Name: "last-word-taken-back", Fault: "a node resets a stream before a late client has read its end", Package: "rpcnet", Tests: "TestLastWordWaitsForTheClient",
		Edits: []Edit{{"rpcnet/stream.go", "case waited < byeTimeouts && !st.srv.isClosing():", "case false:"}},
	},
	{
		Name: "node-hangs-up", Fault: "a node ends a crowd's connections as soon as others", Package: "rpcnet", Tests: "TestStormOutlastsAPause",
		Edits: []Edit{{"rpcnet/server_config.go", "MaxIdleTimeout:                 stormIdles * c.IdleTimeout", "MaxIdleTimeout:                 c.IdleTimeout"}},
	},
	{
		Name: "crowd-scatters", Fault: "a client that is refused in a reconnect storm asks a node that does not take the session", Package: "internal/client", Tests: "TestStormComesAgainToTheSuccessor",
		Edits: []Edit{{"internal/client/lookup.go", "case l.busy && !s.standing() &&", "case false &&"}},
	},
	{
		Name: "attaches-twice", Fault: "a client attaches again at a successor that is taking it in", Package: "internal/client", Tests: "TestAttemptFindsTheSuccessorInOffice",
		Edits: []Edit{{"internal/client/standby.go", "tookOver := addr == r.addr &&", "tookOver := false &&"}},
	},
	{
		Name: "slow-is-gone", Fault: "a node that lives and is slow is left like a dead one", Package: "internal/client", Tests: "TestSlowOwnerIsNotLeft",
		Edits: []Edit{{"internal/client/timeouts.go", "slow := alive && m.timeouts < slowMax", "slow := false"}},
	},
	{
		Name: "sleeper-judges", Fault: "a client that slept takes its node for dead before it has listened", Package: "internal/client", Tests: "TestClientThatSleptListensFirst",
		Edits: []Edit{{"internal/client/timeouts.go", "return now + wait, false", "return 0, false"}},
	},
	{
		Name: "join-token-twice", Fault: "a join token is good for any number of nodes", Package: "store", Tests: "TestJoinTokenIsUsedOnce",
		Edits: []Edit{{"store/jointoken.go", "\tcase state.IsUsedUp(t):\n\t\tres.Code = wire.Code_TOKEN_USED\n\tcase tx.TimeUS() >=", "\tcase tx.TimeUS() >="}},
	},
	{
		Name: "join-token-forgets-uses", Fault: "a join token for two nodes records only its last use", Package: "store", Tests: "TestJoinTokenForSeveralNodes",
		Edits: []Edit{{"store/jointoken.go", "append(t.Uses, use)", "[]*wire.JoinTokenUse{use}"}},
	},
	{
		Name: "join-token-forged", Fault: "a join token's id will do, without its secret", Package: "store", Tests: "TestJoinTokenRefusals",
		Edits: []Edit{{"store/jointoken.go", "subtle.ConstantTimeCompare(t.SecretHash, c.GetSecretHash())", "subtle.ConstantTimeCompare(nil, nil)"}},
	},
	{
		Name: "join-token-for-ever", Fault: "a join token never ends", Package: "store", Tests: "TestJoinTokenForSeveralNodes",
		Edits: []Edit{{"store/jointoken.go", "case tx.TimeUS() >= t.ExpiresUs:", "case false:"}},
	},
	{
		Name: "secret-to-strangers", Fault: "a joining node sends its token to any server", Package: "internal/pki", Tests: "TestEnrolHandshakes",
		Edits: []Edit{{"internal/pki/token.go", "VerifyConnection:   func(cs tls.ConnectionState) error { _, err := t.verifyServerCert(cs); return err },", "VerifyConnection:   func(cs tls.ConnectionState) error { return nil },"}},
	},
	{
		Name: "deposed-confirms", Fault: "a leader confirms reads though the voters may be in a later term", Package: "cluster", Tests: "TestDeposedLeaderConfirmsNothing",
		Edits: []Edit{{"cluster/group/read.go", "if agree > len(voters)/2 {\n		return true", "if true {\n		return true"}},
	},
	{
		Name: "asker-of-any-term", Fault: "a node that requests the confirmation of a read counts for it in any term", Package: "cluster", Tests: "TestMajorityIsOfVoters",
		Edits: []Edit{{"cluster/group/read.go", "id == asker && theirs == term:", "id == asker:"}},
	},
	{
		Name: "confirms-behind-commit", Fault: "a leader confirms reads by a state that lacks what is committed", Package: "cluster", Tests: "TestLaggingStateConfirmsNothing",
		Edits: []Edit{{"cluster/marker.go", "if s.Index() >= committed {", "if committed > 0 {"}},
	},
	{
		Name: "barriers-wait", Fault: "a barrier at a follower is heard of there when raft next speaks to it", Package: "cluster", Tests: "TestAwaitedCommands",
		Edits: []Edit{{"store/cluster.go", "{ return forwarded }", "{ return false }"}},
	},
	{
		Name: "no-patience", Fault: "a server that is back after a while gets no entry for ten seconds", Package: "internal/raft/transport", Tests: "TestPatientTransport",
		Edits: []Edit{{"internal/raft/transport/hold.go", "		return a.back\n", "		return nil\n"}},
	},
	{
		Name: "no-portions", Fault: "a server that lacks many large entries is sent more than it takes, for ever", Package: "internal/raft/transport", Tests: "TestPortions",
		Edits: []Edit{{"internal/raft/transport/sizelimit.go", "			req.Entries = req.Entries[:i]\n", ""}},
	},
	{
		Name: "never-halved", Fault: "a batch whose results are more than an answer holds is proposed for ever", Package: "cluster/group", Tests: "TestResultsThatFitNoAnswer",
		Edits: []Edit{{"cluster/group/proposer.go", "\t\tp.queue.requeueInHalves(b)\n", "		p.queue.requeue(b)\n"}},
	},
	{
		Name: "voters-heard-late", Fault: "servers hear of a change of the voters when raft next speaks to them, and promise nothing until then", Package: "cluster", Tests: "TestFollowersLearnOfWhatTheyAwait",
		Edits: []Edit{{"cluster/group/servers.go", "	v.g.prop.publishCommit() // at once, because servers grant no leases until they have applied the change\n", ""}},
	},
	{
		Name: "markers-take-entries", Fault: "every read marker goes through the log", Package: "cluster", Tests: "TestMarkersTakeNoEntry",
		Edits: []Edit{{"cluster/marker.go", "if len(cmds) == 1 && cmds[0].GetReadMarker() != nil", "if len(cmds) == 0 && cmds[0].GetReadMarker() != nil"}},
	},
	{
		Name: "offered-again", Fault: "leadership is offered again to a server that has not taken notice of the first offer", Package: "cluster", Tests: "TestLeadershipIsOfferedOnceToTheSlow",
		Edits: []Edit{{"cluster/group/transfer.go", "!w.caughtUp() || w.last < r.lastFailedTransfer(s.ID):", "!w.caughtUp():"}},
	},
	{
		Name: "trapped-for-ever", Fault: "a leader whose raft refuses every write goes on", Package: "cluster/group", Tests: "TestTrappedLeaderStops",
		Edits: []Edit{{"cluster/group/transfer.go", "now-r.trapped > limit", "now < 0"}},
	},
}
