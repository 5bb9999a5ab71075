package mutants

// regressions bring back faults that Baton has had.
var regressions = []Mutant{
	{
		Name:      "late-write-overwrites",
		Invariant: "R1",
		Fault:     "a late copy of a client's refused Write replaces an acknowledged write",
		Storm:     "late-copies",
		Complaint: `an acknowledged write is lost|was refused with \w+, and took effect`,
		Edits: []Edit{
			{"cluster/group/forward.go", "if round < from.round {", "if false {"},
			{
				"store/write.go",
				"return s.Change == c.GetSeen()",
				"return s.Change == c.GetSeen() || c.GetClient() != nil",
			},
		},
	},
	{
		Name:      "node-refusal-not-recorded",
		Invariant: "R2",
		Fault:     "a late copy of a node's refused call takes effect",
		Storm:     "late-copies",
		Complaint: `was refused with \w+, and took effect`,
		Edits: []Edit{
			{"worker/node_call.go", "r.policy = &resentPolicy", "r.policy = &nodePolicy"},
		},
	},
	{
		Name:      "late-key-write-runs",
		Invariant: "R6",
		Fault:     "a Redis write runs after its client has had an error",
		Package:   "test/sim",
		Test:      "TestFailedKeyWriteUndoesNothing",
		Complaint: `a failed write has undone a later one`,
		Edits: []Edit{
			{"store/keyspace/writer.go", "if c.GetDeadlineUs() != 0 && now > c.GetDeadlineUs() {", "if false {"},
		},
	},
	{
		Name:      "released-call-runs-again",
		Invariant: "P3",
		Fault:     "a late copy of a call whose reply was released runs again",
		Package:   "test/sim",
		Test:      "TestReleasedCallsOfPages",
		Complaint: `a late copy of call \d+ of \d+ gets`,
		Edits: []Edit{
			{
				"worker/requests.go",
				"\tif r.seq <= win.last || r.seq < win.ack {",
				"\tif r.seq < win.ack {\n\t\tr.prev = win.last\n\t} else if r.seq <= win.last {",
			},
			{"store/call.go", "case seq < w.Ack:", "case false:"},
			{"store/call.go", "case seq <= w.Last:", "case false:"},
		},
	},
	{
		Name:      "node-call-repeats-in-next-life",
		Invariant: "S14",
		Fault:     "a node's retry runs again in the next session of its id",
		Package:   "test/sim",
		Test:      "TestRetriedNodeCallSkipsLaterSession",
		Complaint: `the handler has run 2 times`,
		Edits: []Edit{
			{"worker/nodecall/call.go", "cl.life = life\n", "_ = cl\n"},
		},
	},
	{
		Name:      "lost-log-end-unnoticed",
		Invariant: "P2",
		Fault:     "a voter that has lost the end of its log votes",
		Package:   "test/sim",
		Test:      "TestDamagedVoter/newest_segment/missing/dli",
		Complaint: `an acknowledged write is lost`,
		Edits: []Edit{
			{"cluster/raftlog/walmark.go", "has < had {", "has < had && false {"},
		},
	},
	{
		Name:      "vote-under-address",
		Invariant: "P2",
		Fault:     "a node at the address of an election's winner gets that winner's votes again",
		Package:   "cluster/internal/transport",
		Test:      "TestVoteIsNotRepeatedForAnotherServerAtTheAddress",
		Complaint: `a second candidate has got the vote`,
		Edits: []Edit{
			{"cluster/internal/transport/candidate.go", "if isName(req.Addr) {", "if true {"},
			{"cluster/internal/transport/candidate.go", "&& !isName(value) {", "&& false {"},
		},
	},
	{
		// In a whole cluster, Raft's pre-vote hides the fault of vote-under-address. The third edit lets a node take one
		// node's answer for another's, and so start an early election, which has no pre-vote.
		Name:      "vote-under-address-elects",
		Invariant: "P2",
		Fault:     "a node at the address of an election's winner skips the pre-vote, and gets that winner's votes again",
		Package:   "test/sim",
		Test:      "TestRestartsAtRotatedAddressesLoseNothing",
		Complaint: `term \d+ has two leaders`,
		Edits: []Edit{
			{"cluster/internal/transport/candidate.go", "if isName(req.Addr) {", "if true {"},
			{"cluster/internal/transport/candidate.go", "&& !isName(value) {", "&& false {"},
			{"rpcnet/peer/method.go", `if node != "" && to.GetNode() != node {`, "if false {"},
		},
	},
	{
		Name:       "uncommitted-entries-stay",
		Invariant:  "P2",
		Fault:      "a log with another term at the snapshot's index stays",
		Storm:      "deposed-leaders,damaged-database",
		StormSeeds: "1-40", // about one run in eight finds it
		Complaint:  `the logs disagree`,
		Edits: []Edit{
			{"cluster/raftlog/align.go", "return entry.Term == end.Term, err", "return true, err"},
		},
	},
	{
		Name:      "operator-ignores-lease",
		Invariant: "S3",
		Fault:     "an owner answers from a session that an operator has replaced",
		Package:   "test/sim",
		Test:      "TestOperatorWaitsForTheLease",
		Complaint: `a client of the ended session reads`,
		Edits: []Edit{
			{"server/internal/operator/release.go", "if st.IsValidOwner(owner) {", "if false {"},
		},
	},
	{
		Name:      "c12-receipts-stay",
		Invariant: "C12",
		Fault:     "a message between two healthy cells runs twice after a third is restored",
		Package:   "test/sim",
		Test:      "TestCellIsRestored",
		Complaint: `restored false, has the coins`,
		Edits: []Edit{
			{"store/cell_parcel.go", "\tpublishReceipts(tx, s.ID)\n", ""},
		},
	},
	{
		Name:      "cut-off-node-keeps-sessions",
		Invariant: "P11",
		Fault:     "a node that no leader can dial goes on renewing its lease",
		Package:   "test/sim",
		Test:      "TestServiceDuringEachBlockage",
		Complaint: `took no write of`,
		Edits: []Edit{
			{
				"cluster/contact/contact.go",
				"CutOff: t.hasStruckOut() || t.starvedRounds >= starvedRoundsMax}",
				"CutOff: false}",
			},
			{"cluster/contact/verdict.go", "t.onProbation = true", ""},
			{"cluster/contact/verdict.go", "case id == t.leader || len(", "case true || len("},
			{"cluster/contact/lag.go", "r.lag = FarBehind", "r.lag = Behind"},
		},
	},
	{
		Name:      "leader-that-loses-large-packets-stays",
		Invariant: "P11",
		Fault:     "only small pings judge a leader whose entries do not arrive",
		Package:   "test/sim",
		Test:      "TestServiceDuringEachImpairment/voters=3/role=leader/fault=large/dir=both",
		Complaint: `took no write of`,
		Edits: []Edit{
			{"cluster/contact/verdict.go", "ping.Padding = padding", "_ = padding"},
		},
	},
	{
		Name:      "undialable-leader-stays",
		Invariant: "P11",
		Fault:     "a leader that nobody can dial keeps its leadership",
		Package:   "test/sim",
		Test:      "TestServiceDuringEachBlockage",
		Complaint: `took no write of`,
		Edits: []Edit{
			{"cluster/contact/contact.go", "if t.findsLeaderLate() {", "if false {"},
		},
	},
}
