package mutants

func init() { All = append(All, edges...) }

// edges takes out what holds where nodes drain, shut down, run out of room, or meet
// others that do not behave.
var edges = []Mutant{
	{
		Name: "leads-at-once", Fault: "a new leader answers while a former one still reads keys from memory", Package: "cluster", Tests: "TestNewLeaderAwaitsKeyLease",
		Edits: []Edit{{"cluster/group/lead.go", "err != nil || g.awaitFormerLeaderLease(r) != nil", "err != nil"}},
	},
	{
		Name: "relay-waits", Fault: "a relayed client that does not read holds up all others", Package: "rpcnet", Tests: "TestRelayedClientThatDoesNotReadHoldsUpNobody",
		Edits: []Edit{{"rpcnet/relay.go", "		last := endsStream(b)\n", "\t\tif room := st.out.BacklogDrained(); room != nil {\n\t\t\tselect {\n\t\t\tcase <-room:\n\t\t\tcase <-ctx.Done():\n\t\t\t\treturn nil\n\t\t\t}\n\t\t}\n\t\tlast := endsStream(b)\n"}},
	},
	{
		Name: "full-for-good", Fault: "a connection that was full once is never used again", Package: "rpcnet", Tests: "TestFullConnectionIsUsedAgain",
		Edits: []Edit{{"rpcnet/pool.go", "pc.full > 0 && pc.streams >= pc.full", "pc.full > 0"}},
	},
	{
		Name: "names-in-dial-time", Fault: "a name that is looked up slowly is never dialled", Package: "rpcnet", Tests: "TestNamesHaveTimeOfTheirOwn",
		Edits: []Edit{{"rpcnet/pool_resolve.go", "p.cfg.Clock.AfterFunc(resolveTime, cancel)", "p.cfg.Clock.AfterFunc(p.cfg.DialTimeout, cancel)"}},
	},
	{
		Name: "one-incompatible-node-ends", Fault: "one node whose certificate has run out ends what others would serve", Package: "internal/client", Tests: "TestOneIncompatibleNodeIsPassedOver",
		Edits: []Edit{{"internal/client/frames.go", "return !m.book.hasOthers(m.incompatibles, m.cfg.relay)", "return true"}},
	},
	{
		Name: "methods-are-bytes", Fault: "a call that no frame can carry is waited for", Package: "internal/client", Tests: "TestMethodsAreText",
		Edits: []Edit{{"rpcnet/stream_decode.go", "case !utf8.ValidString(name):", "case false && !utf8.ValidString(name):"}},
	},
	{
		Name: "first-frame-keeps-all", Fault: "a stranger has a node keep a megabyte a stream", Package: "rpcnet", Tests: "TestClientFramesAreChecked",
		Edits: []Edit{{"rpcnet/stream_decode.go", "if len(b) > firstBytesMax {", "if false && len(b) > firstBytesMax {"}},
	},
	{
		Name: "secret-is-early", Fault: "an attach with a secret is acted on when it is replayed", Package: "rpcnet", Tests: "TestOnlyAWarmAttachIsServedEarly",
		Edits: []Edit{{"rpcnet/zerortt.go", "len(a.GetToken()) > 0 && ", ""}},
	},
	{
		Name: "hello-of-all", Fault: "clients refuse the list of a large cluster's nodes", Package: "rpcnet", Tests: "TestHelloOfManyNodes",
		Edits: []Edit{{"rpcnet/server.go", "size > HelloBytesMax && len", "size < 0 && len"}},
	},
	{
		Name: "opens-here", Fault: "a node that drains gets new sessions", Package: "internal/worker", Tests: "TestOpenAtADrainingNode",
		Edits: []Edit{{"internal/worker/locate/open.go", "o.Owner = r.chooseFirstOwner(o.GetSession(), forwarded)", "o.Owner = r.cfg.Self()"}},
	},
	{
		Name: "reads-without-room", Fault: "a query behind a write that is refused for want of room is not run", Package: "internal/worker", Tests: "TestQueriesBehindARefusedWrite",
		Edits: []Edit{{"internal/worker/ack.go", "	s.requestAck(q)\n	s.startReadyQueries(q)\n", "	s.requestAck(q)\n"}},
	},
	{
		Name: "forgets-the-slow", Fault: "a move that took long is forgotten with the command that ends it", Package: "store", Tests: "TestSlowMigrationIsRemembered",
		Edits: []Edit{{"store/state/migrations.go", "k.Uint(m.GetEndedUs())", "k.Uint(0)"}},
	},
	{
		Name: "fenced-drains-on", Fault: "a drain that was canceled while its node was fenced goes on", Package: "store", Tests: "TestUndrainOfAFencedWorker",
		Edits: []Edit{{"store/job.go", "case w.State == wire.WorkerState_WORKER_STATE_FENCED && w.Job == drain.Id:", "case false:"}},
	},
	{
		Name: "trim-is-rollback", Fault: "a server promises before it has applied what its log held", Package: "internal/raft/raftlog", Tests: "TestTrimIsNoRollback",
		Edits: []Edit{{"internal/raft/raftlog/log.go", "if hi >= last {", "if last > 0 {"}},
	},
	{
		Name: "panic-accepts", Fault: "an application that panics when it is asked about a move has accepted it", Package: "server", Tests: "TestConfirmMoveThatFails",
		Edits: []Edit{{"server/confirm.go", "c = director.Reject(\"the application failed when it was asked\")", "c = director.Accept()"}},
	},
	{
		Name: "shutdown-fails", Fault: "a node that is stopped fails for a drain that was canceled", Package: "server", Tests: "TestShutdownWithoutItsDrain",
		Edits: []Edit{{"server/shutdown.go", "if wire.CodeOf(err) == wire.Code_JOB_NOT_DONE {", "if wire.CodeOf(err) == wire.Code_JOB_NOT_DONE && false {"}},
	},
	{
		Name: "ended-keeps-its-place", Fault: "a stream that a move has ended keeps its place for half a minute", Package: "server", Tests: "TestStreamsThatCannotMoveLeaveTheirPlaces",
		Edits: []Edit{{"internal/client/bytestream_link.go", "return final || refused && code == wire.Code_OK", "return true"}},
	},
	{
		Name: "doubt-is-loss", Fault: "a stream that is opened while its session moves is lost", Package: "internal/worker", Tests: "TestStreamInDoubt",
		Edits: []Edit{{"internal/worker/streams/table.go", "f.GetBorn() < att.Since || f.GetBorn() > e.epoch", "f.GetBorn() != e.epoch"}},
	},
	{
		Name: "loss-is-doubt", Fault: "a stream that may have begun at a lost owner begins again", Package: "internal/worker", Tests: "TestStreamInDoubt",
		Edits: []Edit{{"internal/worker/session.go", "first, since := res.GetPosition(), res.GetRow().GetEpoch()", "first, since := res.GetPosition(), uint64(1)"}},
	},
	{
		Name: "lost-begins-again", Fault: "a stream begins again that has ended without its client's hearing of either", Package: "internal/worker", Tests: "TestLostStreamBeginsOnce",
		Edits: []Edit{{"internal/worker/streams/table.go", "f.GetStream() <= e.lost[client]", "false"}},
	},
	{
		Name: "lost-is-not-carried", Fault: "the same at the target of a move", Package: "internal/worker", Tests: "TestLostStreamBeginsOnce",
		Edits: []Edit{{"internal/worker/streams/move.go", "if len(e.lost) > 0 {", "if false {"}},
	},
	{
		Name: "ended-behind-the-move", Fault: "streams of a session that expired in the middle of a move stay for ever", Package: "internal/worker", Tests: "TestStreamsEndWithTheirSession",
		Edits: []Edit{{"internal/worker/session.go", "if before != nil {\n\t\ts.w.deactivateIfEpochOver(s.id)", "if false {\n\t\ts.w.deactivateIfEpochOver(s.id)"}},
	},
	{
		Name: "word-is-forgotten", Fault: "an operator's fence order is forgotten at the next look", Package: "internal/leader/director", Tests: "TestFenceByOperator",
		Edits: []Edit{{"internal/leader/director/detect.go", "sus.gone = gone || len(sus.waiters) > 0", "sus.gone = gone"}},
	},
	{
		Name: "no-room-at-once", Fault: "what the log has no room for is proposed at once and again", Package: "internal/leader/director", Tests: "TestReassignmentWaitsForRoom",
		Edits: []Edit{{"internal/leader/director/maintenance.go", "		if err != nil {\n			return // the log may", "		if false {\n			return // the log may"}},
	},
	{
		Name: "judged-once", Fault: "the end of a drain is an error where the cluster has no quorum when it is judged", Package: "test/sim", Tests: "TestJobIsJudgedAfterAnElection",
		Edits: []Edit{{"admin/drain.go", "if err != nil && !wire.CodeOf(err).Retryable() {", "if err != nil && (r.Ended() || !wire.CodeOf(err).Retryable()) {"}},
	},
	{
		Name: "silence-is-refusal", Fault: "a node that joins is refused permanently while the node with the authority's key does not answer", Package: "server", Tests: "TestAuthorityIsSilent",
		Edits: []Edit{{"internal/node/keyring/jointoken.go", "if len(unreachable) > 0 {", "if false {"}},
	},
}
