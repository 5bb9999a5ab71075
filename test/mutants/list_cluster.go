package mutants

// clusterMutants break the rules of leases, of the disk, of backups and of cells.
var clusterMutants = []Mutant{
	{
		Name:      "promise-after-withdrawal",
		Invariant: "L2",
		Fault:     "a server promises what it has agreed to fence",
		Package:   "cluster/lease",
		Test:      "TestExplore",
		Complaint: `served under a lease after the fence`,
		Edits: []Edit{
			{
				"cluster/lease/server.go",
				"\tcase s.withdrawn[r.Incarnation]:\n\t\treturn wire.Code_LEASE_WITHDRAWN\n",
				"",
			},
		},
	},
	{
		Name:      "restart-withdraws",
		Invariant: "L3",
		Fault:     "a server that has restarted withdraws at once",
		Package:   "cluster/lease",
		Test:      "TestExplore",
		Complaint: `served under a lease after the fence`,
		Edits: []Edit{
			{"cluster/lease/server.go", "quiet: now + bound, bound: bound}", "quiet: now, bound: bound}"},
		},
	},
	{
		Name:      "former-voters-forgotten",
		Invariant: "L4",
		Fault:     "a worker is fenced while it holds a lease from former voters",
		Package:   "cluster/lease",
		Test:      "TestExplore/voters_change_under_a_lease",
		Complaint: `served under a lease after the fence`,
		Edits: []Edit{
			{
				"cluster/lease/poll.go",
				"\t\tif p.countMatchingVoters(voters, match) < blockingMinority(len(voters)) {\n",
				"\t\tif false && p.countMatchingVoters(voters, match) < blockingMinority(len(voters)) {\n",
			},
		},
	},
	{
		Name:      "suspicion-is-proof",
		Invariant: "L7",
		Fault:     "an owner that only the leader has lost is fenced while it holds its lease",
		Package:   "test/sim",
		Test:      "TestOwnerThatOnlyTheLeaderLostReadsNothingStale",
		Complaint: `a stale reader read`,
		Edits: []Edit{
			{
				"director/detect.go",
				"\tif sus.ended {\n\t\tr.proposeFence(",
				"\tif sus.ended || sus.why != \"\" {\n\t\tr.proposeFence(",
			},
		},
	},
	{
		Name:      "owner-never-fenced",
		Invariant: "P11",
		Fault:     "the sessions of an isolated node get no new owner",
		Nemesis:   "isolate",
		Complaint: `^no service: `,
		Edits: []Edit{
			{"director/detect.go", "\twhy := sus.why\n", "\twhy := sus.why\n\tif !sus.ended {\n\t\treturn\n\t}\n"},
		},
	},
	{
		Name:      "silent-link-ignored",
		Invariant: "P11",
		Fault:     "a follower that has lost one direction of its link to the leader is not cut off",
		Package:   "cluster/contact",
		Test:      "TestVerdicts",
		Complaint: `cut off \[\], .* want cut off \[b\]`,
		Edits: []Edit{
			{"cluster/contact/contact.go", "CutOff: t.hasStruckOut() || t.starvedRounds >= starvedRoundsMax}", "CutOff: false}"},
		},
	},
	{
		Name:       "unsynced",
		Invariant:  "P2",
		Fault:      "the log is not synced before it is answered",
		Storm:      "power-cut,power-cut-in-sync",
		StormSeeds: "2-6", // with seed 1, the first power cut may destroy all logs, so that no node starts
		Complaint:  `it ends at entry \d+, but had reached|that no sync has made durable`,
		Edits: []Edit{
			{
				"cluster/raftlog/waldisk.go",
				"segment.NewFiler(path, l.files)",
				"segment.NewFiler(path, unsyncedFiles{l.files})",
			},
			{
				"cluster/raftlog/waldisk.go",
				"// walLog adds integrity checks, deferred syncs and the mark to the library's log.",
				"type unsyncedFiles struct{ types.VFS }\n\nfunc (f unsyncedFiles) Create(dir, name string, size uint64) (types.WritableFile, error) {\n\tw, err := f.VFS.Create(dir, name, size)\n\treturn unsyncedFile{w}, err\n}\n\nfunc (f unsyncedFiles) OpenWriter(dir, name string) (types.WritableFile, error) {\n\tw, err := f.VFS.OpenWriter(dir, name)\n\treturn unsyncedFile{w}, err\n}\n\ntype unsyncedFile struct{ types.WritableFile }\n\nfunc (unsyncedFile) Sync() error { return nil }\n\n// walLog adds integrity checks, deferred syncs and the mark to the library's log.",
			},
		},
	},
	{
		Name:      "alarm-does-not-wake",
		Invariant: "D6",
		Fault:     "the alarm of a sleeping session does not run",
		Package:   "test/sim",
		Test:      "TestSleepingSessionsWake",
		Complaint: `the alarm has not run`,
		Edits: []Edit{
			{"store/state/sleep.go", "if us > nowUS+WakeAheadUS ||", "if us > DueAlwaysUS ||"},
		},
	},
	{
		Name:      "a1-no-configurations",
		Invariant: "A1",
		Fault:     "a segment lacks the changes of the voters",
		Package:   "test/sim",
		Test:      "TestArchiveReplaysToAnyIndex",
		Complaint: `the replay has the hash`,
		Edits: []Edit{
			{"fsm/segment_file.go", "e.Voters = VotersOf(raft.DecodeConfiguration(l.Data))", "e.Voters = nil"},
		},
	},
	{
		Name:      "a2-failed-upload-counts",
		Invariant: "A2",
		Fault:     "the progress passes a segment that was not stored",
		Package:   "test/sim",
		Test:      "TestArchiveOutlastsAnOutage",
		Complaint: `the outage has left a gap`,
		Edits: []Edit{
			{
				"backup/archiver/shipper.go",
				"return partial == name })\n\t\t}\n\t\treturn err",
				"return partial == name })\n\t\t}\n\t\treturn nil",
			},
		},
	},
	{
		Name:      "a3-erasure-does-not-wait",
		Invariant: "A3",
		Fault:     "an erasure trims the log before it is shipped",
		Package:   "test/sim",
		Test:      "TestErasureAndArchive",
		Complaint: `with a target that works: `,
		Edits: []Edit{
			{"cluster/group/compact.go", "if !hasWaited {", "if !hasWaited && false {"},
		},
	},
	{
		Name:      "a4-lost-files-unnoticed",
		Invariant: "A4",
		Fault:     "the leader goes on with a chain whose files are gone",
		Package:   "test/sim",
		Test:      "TestArchiveIsKept",
		Complaint: `no new base within`,
		Edits: []Edit{
			{"backup/archiver/inspector.go", "(hasNewLoss || lacksBase) && !in.missesFiles", "hasNewLoss || lacksBase"},
		},
	},
	{
		Name:      "a8-time-follows-steps",
		Invariant: "A8",
		Fault:     "entries get the leader's wall clock as their time, however wrong it is",
		Package:   "test/sim",
		Test:      "TestArchiveOutlastsClocksAndLosses",
		Complaint: `the restore to .* but the cluster had`,
		Edits: []Edit{
			{"backup/archive/replay.go", "st.ArchiveTimeUS(entry.GetTimeUs(), entry.GetWallUs())", "entry.GetWallUs()"},
		},
	},
	{
		Name:      "c1-expect-again",
		Invariant: "C1",
		Fault:     "a delayed ExpectSlots makes the slots arrive again",
		Package:   "test/explore/handoff",
		Test:      "TestHandoff",
		Complaint: `from here nothing leads to an end`,
		Edits: []Edit{
			{
				"store/cell_slots.go",
				"case h.GetGeneration() <= cells.Link(h.GetSource()).GetExpected(), isAbandoned(cells, h):",
				"case false:",
			},
		},
	},
	{
		Name:      "c2-idle-export-without-owner",
		Invariant: "C2",
		Fault:     "sessions without a client are exported behind their owner's back",
		Package:   "test/sim",
		Test:      "TestCellsGrowAndShrinkUnnoticed",
		Complaint: `live state was carried \d+ times, and lost in \[\w`,
		Edits: []Edit{
			{
				"director/job_idle.go",
				"\tb.send(ctx, r)\n\treturn b.notIdle",
				"\tb.cmd.Number = d.cfg.NowUS()\n\t_, b.err = d.propose(ctx, &wire.Command{Kind: &wire.Command_MoveIdle{MoveIdle: b.cmd}})\n\treturn b.notIdle",
			},
		},
	},
	{
		Name:      "c3-open-beside-parcel",
		Invariant: "C3",
		Fault:     "the source opens the id of an exported session, and reports it as unknown",
		Nemesis:   GrowByCells,
		Complaint: `^(existing|opened twice): `,
		Edits: []Edit{
			{"store/state/cell.go", "c.HasExported(session) || ", ""},
		},
	},
	{
		Name:      "c4-import-replaces-row",
		Invariant: "C4",
		Fault:     "a repeated import replaces the session",
		Package:   "store",
		Test:      "TestRandomCells",
		Complaint: `entries \(- recomputed, \+ kept\)`,
		Edits: []Edit{
			{"store/cell_parcel.go", "!cells.HasImported(page.GetSession())", "true"},
			{"store/cell_parcel.go", "!cells.HasImported(s.ID) && ", ""},
			{
				"cells/import.go",
				"\tres, err := p.client.commit(p.ctx, p.handoff.GetTarget(), cmd)\n",
				"\t_, _ = p.client.commit(p.ctx, p.handoff.GetTarget(), cmd)\n\tres, err := p.client.commit(p.ctx, p.handoff.GetTarget(), cmd)\n",
			},
		},
	},
	{
		Name:      "c5-import-keeps-counter",
		Invariant: "C5",
		Fault:     "an import does not raise the epoch counter",
		Package:   "store",
		Test:      "TestRandomCells",
		Complaint: `C5: epoch \d+ follows`,
		Edits: []Edit{
			{"store/cell_parcel.go", "\ttx.RaiseEpochs(p.GetEpochs())\n", ""},
		},
	},
	{
		Name:      "c6-ttl-restarts",
		Invariant: "C6",
		Fault:     "a TTL begins again in a cell whose log is younger than the TTL",
		Package:   "test/explore/handoff",
		Test:      "TestHandoff",
		Complaint: `the TTL is extended`,
		Edits: []Edit{
			{"store/state/sessions.go", "\t\treturn s.ExpiresUS\n", "\t\treturn s.TTLUS * min(s.ExpiresUS, 1)\n"},
		},
	},
	{
		Name:      "c7-clock-of-cede",
		Invariant: "C7",
		Fault:     "OwnSlots has the open clock of CedeSlots, although closed records have expired since",
		Package:   "test/explore/handoff",
		Test:      "TestHandoff",
		Complaint: `an Open has worked twice`,
		Edits: []Edit{
			{"store/state/cell_parcel_pages.go", "ClockUs: c.OpenClockUS()}", "ClockUs: ceded.GetClockUs()}"},
		},
	},
	{
		Name:      "c8-foreign-window-dropped",
		Invariant: "C8",
		Fault:     "the window of a valid foreign node is dropped",
		Package:   "store",
		Test:      "TestRandomCells",
		Complaint: `a call has taken effect twice`,
		Edits: []Edit{
			{"store/state/replies.go", "return r.IsValidCaller(Owner{", "return r.IsValid(Owner{"},
		},
	},
	{
		Name:      "c10-serves-clients",
		Invariant: "C10",
		Fault:     "a recovering cell judges clients by its backup",
		Package:   "test/sim",
		Test:      "TestCellIsRestored",
		Complaint: `at a recovering cell: bad_secret`,
		Edits: []Edit{
			{"server/internal/access/authorize.go", "err = s.Cells().CheckServing()", "_ = s"},
			{"cells/client.go", "err = cells.CheckServing()", "_ = cells"},
		},
	},
	{
		Name:      "c11-unannounced-open",
		Invariant: "C11",
		Fault:     "a message to a session that was just opened returns",
		Package:   "test/sim",
		Test:      "TestMessagesAndReusedIDs",
		Complaint: `no arrival of the last coin`,
		Edits: []Edit{
			{"worker/internal/locate/open.go", "version != 0 && r.cfg.Cells != nil", "version != 0 && false"},
		},
	},
}
