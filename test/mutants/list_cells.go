package mutants

func init() { All = append(All, cellRules...) }

// The tests of cells in packages store and test/explore.
const (
	randomCells   = "TestRandomCells"
	exploredCells = "TestHandoff"
)

// cellRules takes out the rules of internal/leader/cells/DESIGN.md. A name begins with the invariant that the mutant breaks.
var cellRules = []Mutant{
	{
		Name: "c1-arriving-is-home", Fault: "a cell opens sessions in arriving slots, and reports theirs as unknown", Package: "store", Tests: randomCells, Cells: true,
		Edits: []Edit{{"store/state/cell.go", "return in.GetSource(), true", "return in.GetSource(), false"}},
	},
	{
		Name: "c1-ceded-is-home", Fault: "a cell opens sessions in slots that it has ceded", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/state/cell.go", " || c.Row().GetCeded() != nil", ""}},
	},
	{
		Name: "c1-cede-with-rows", Fault: "slots are ceded with sessions in them", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/slots.go", "case cells.SessionsIn(h) > 0:", "case false:"}},
	},
	{
		Name: "c1-expect-again", Fault: "a delayed ExpectSlots makes the slots arrive again", Package: "test/explore/handoff", Tests: exploredCells,
		Edits: []Edit{{"store/slots.go", "case h.GetGeneration() <= cells.Link(h.GetSource()).GetExpected(), isAbandoned(cells, h):", "case false:"}},
	},
	{
		Name: "c1-offer-again", Fault: "a delayed OfferSlots makes the slots leave again", Package: "test/explore/handoff", Tests: exploredCells,
		Edits: []Edit{
			{
				"store/slots.go", "case h.GetGeneration() != own.GetGeneration()+1 || countSlotsIn(own.GetSlots(), h) != h.GetCount():",
				"case countSlotsIn(own.GetSlots(), h) != h.GetCount():",
			},
			{"store/slots.go", " || !isSameHandoff(tx.Cells().Copy(h.GetTarget()).GetIncoming(), h):", ":"},
		},
	},
	{
		Name: "c2-export-without-freeze", Fault: "a session is exported without its owner's freeze", Package: "store", Tests: "TestExportNeedsTheFrozenState",
		Edits: []Edit{{
			"store/migration.go", "tx.IsValidOwner(m.Source) && c.GetAttested() != m.Id",
			"tx.IsValidOwner(m.Source) && c.GetAttested() != m.Id && !isForeignTarget(tx, state.OwnerOf(m.Target))",
		}},
	},
	{
		Name: "c2-export-of-stale-snapshot", Fault: "a session is exported although it has changed since its snapshot", Package: "store", Tests: "TestExportNeedsTheFrozenState",
		Edits: []Edit{{
			"store/migration.go", "code != wire.Code_TARGET_STALE && c.GetChange() != s.Change",
			"code != wire.Code_TARGET_STALE && c.GetChange() != s.Change && !isForeignTarget(tx, state.OwnerOf(m.Target))",
		}},
	},
	{
		Name: "c2-idle-export-with-client", Fault: "a batch exports a session that has a client", Package: "store", Tests: "TestExportNeedsTheFrozenState",
		Edits: []Edit{{"store/move_idle.go", "|| s.HasAttachedClient() ||", "|| s.HasAttachedClient() && !isForeignTarget(tx, to) ||"}},
	},
	{
		Name: "c2-idle-export-without-owner", Fault: "sessions without a client are exported behind their owner's back", Cells: true,
		Edits: []Edit{{
			"internal/leader/director/job_idle.go", "\tb.send(ctx, r)\n\treturn b.notIdle",
			"\tb.cmd.Number = d.cfg.NowUS()\n\t_, b.err = d.propose(ctx, &wire.Command{Kind: &wire.Command_MoveIdle{MoveIdle: b.cmd}})\n\treturn b.notIdle",
		}},
	},
	{
		Name: "c3-open-beside-parcel", Fault: "the source opens the id of an exported session, and reports it as unknown", Package: "store", Tests: randomCells, Cells: true,
		Edits: []Edit{{"store/state/cell.go", "c.HasExported(session) || ", ""}},
	},
	{
		Name: "c3-forget-before-own", Fault: "the source drops its parcels before the target owns the slots", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/slots.go", "case tx.Cells().ClaimOn(h.GetFirst()).Generation < h.GetGeneration():", "case false:"}},
	},
	{
		Name: "c3-own-without-count", Fault: "the target owns the slots before it has all sessions", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/slots.go", "case c.GetExported() != uint64(tx.Cells().Imported()):", "case false:"}},
	},
	{
		Name: "c4-import-twice", Fault: "a repeated import brings back a session that has ended", Package: "store", Tests: randomCells,
		Edits: []Edit{
			{"store/parcel.go", "!cells.HasImported(page.GetSession())", "!tx.HasSession(page.GetSession())"},
			{"store/parcel.go", "!cells.HasImported(s.ID)", "!tx.HasSession(s.ID)"},
		},
	},
	{
		Name: "c4-import-replaces-row", Fault: "a repeated import replaces the session", Package: "store", Tests: randomCells, Cells: true,
		Edits: append([]Edit{
			{"store/parcel.go", "!cells.HasImported(page.GetSession())", "true"},
			{"store/parcel.go", "!cells.HasImported(s.ID) && ", ""},
		}, RepeatedImports...),
	},
	{
		Name: "c4-import-after-handoff", Fault: "a delayed import works after its handoff", Package: "store", Tests: randomCells,
		Edits: []Edit{
			{"store/parcel.go", "case !isSameHandoff(cells.Own().GetIncoming(), c.GetHandoff()):", "case !cells.Enabled():"},
			{"store/parcel.go", "!cells.HasImported(page.GetSession())", "!cells.HasImported(page.GetSession()) && !tx.HasSession(page.GetSession())"},
			{"store/parcel.go", "!cells.HasImported(s.ID)", "!cells.HasImported(s.ID) && !tx.HasSession(s.ID)"},
		},
	},
	{
		Name: "c5-import-keeps-counter", Fault: "an import does not raise the epoch counter", Package: "store", Tests: randomCells, Cells: true,
		Edits: []Edit{{"store/parcel.go", "\ttx.RaiseEpochs(p.GetEpochs())\n", ""}},
	},
	{
		Name: "c5-own-keeps-counter", Fault: "OwnSlots does not raise the epoch counter", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/slots.go", "\t\ttx.RaiseEpochs(c.GetEpochs())\n", ""}},
	},
	{
		Name: "c5-shared-first-epochs", Fault: "two cells give sessions the same first epoch", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/open.go", "\ttx.SkipToOwnFirstEpoch()\n", ""}},
	},
	{
		Name: "c6-replies-stay-behind", Fault: "a parcel lacks the deduplication windows of nodes", Package: "store", Tests: randomCells,
		Edits: []Edit{{
			"store/parcel.go", "\ttx.RaiseEpochs(p.GetEpochs())\n",
			"\ttx.RaiseEpochs(p.GetEpochs())\n\tfor _, w := range slices.Clone(s.Windows) {\n\t\tif w.IsOfNode() {\n\t\t\ttx.DropWindow(s, w.Client)\n\t\t}\n\t}\n",
		}},
	},
	{
		Name: "c6-inbox-stays-behind", Fault: "a parcel lacks the inbox", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/state/parcels.go", " Inbox: r.Inbox(s.ID, 0, -1),", ""}},
	},
	{
		Name: "c6-outgoing-stays-behind", Fault: "a parcel lacks the unsent messages", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/state/parcels.go", " Outgoing: r.Cells().SentBy(s.ID),", ""}},
	},
	{
		Name: "c6-times-not-shifted", Fault: "alarms and TTLs keep the log times of the source", Package: "store", Tests: randomCells, Cells: true,
		Edits: []Edit{{"store/state/parcels.go", "tx.rebase(s, tx.ShiftFrom(p.GetTimeUs(), p.GetEntryTimeUs()))", "tx.rebase(s, tx.ShiftFrom(tx.TimeUS(), p.GetEntryTimeUs()))"}},
	},
	{
		Name: "c6-ttl-restarts", Fault: "a TTL begins again in a cell whose log is younger than the TTL", Package: "test/explore/handoff", Tests: exploredCells,
		Edits: []Edit{{"store/state/sessions.go", "\t\treturn s.ExpiresUS\n", "\t\treturn s.TTLUS * min(s.ExpiresUS, 1)\n"}},
	},
	{
		Name: "c6-records-stay-behind", Fault: "a parcel comes without its idempotency records", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/state/parcel_pages.go", "\t\t\tinto.Rows = append(into.Rows, wireRows(rows)...)\n", ""}},
	},
	{
		Name: "c6-pushes-stay-behind", Fault: "a parcel lacks the push history", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/state/sessions.go", "\ts.Pushes.rebase(shift)\n", "\ts.Pushes.rebase(shift)\n\tfor s.Pushes.history().Count > 0 {\n\t\ts.Pushes.removeOldest(tx)\n\t}\n"}},
	},
	{
		Name: "c6-revocations-stay-behind", Fault: "a parcel lacks the revocations", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/parcel.go", "tx.MergeRevocation(v, shift.Apply(table.LogTime, v.GetUntilUs()))", "_ = v"}},
	},
	{
		Name: "c6-lifted-revocation-returns", Fault: "the source keeps the revocations of slots that have left", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/slots.go", "{ return h.Contains(wire.SlotOf(session)) }", "{ return false }"}},
	},
	{
		Name: "c7-closed-stay-behind", Fault: "closed records stay in the source", Package: "store", Tests: randomCells, Cells: true,
		Edits: []Edit{{"store/state/closed.go", " Travels: true,", ""}},
	},
	{
		Name: "c7-clock-stays-behind", Fault: "no command raises the open clock", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/state/cell.go", "if us > tx.Cells().OpenClockUS() {", "if false {"}},
	},
	{
		Name: "c7-clock-of-cede", Fault: "OwnSlots has the open clock of CedeSlots, although closed records have expired since", Package: "test/explore/handoff", Tests: exploredCells,
		Edits: []Edit{{"store/state/parcel_pages.go", "ClockUs: c.OpenClockUS()}", "ClockUs: ceded.GetClockUs()}"}},
	},
	{
		Name: "c8-import-with-old-roster", Fault: "an import works although the target's roster is older than the source's", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/parcel.go", "case !cells.HasRosterOf(c.GetRoster()):", "case false:"}},
	},
	{
		Name: "c8-roster-goes-back", Fault: "a delayed copy replaces a newer record", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/cell.go", " || r.GetVersion() <= old.GetVersion()", ""}},
	},
	{
		Name: "c8-foreign-window-dropped", Fault: "the window of a valid foreign node is dropped", Package: "store", Tests: randomCells, Cells: true,
		Edits: []Edit{{"store/state/replies.go", "return r.IsValidCaller(Owner{", "return r.IsValid(Owner{"}},
	},
	{
		Name: "c8-fenced-caller", Fault: "a fenced foreign node's call is accepted", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/state/roster.go", "return isCurrent(w, o)", "return w.GetIncarnation() == o.Incarnation"}},
	},
	{
		Name: "c9-batch-twice", Fault: "a repeated batch of messages is delivered again", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/outgoing.go", "case c.GetNumber() == link.GetReceived():", "case false:"}},
	},
	{
		Name: "c9-old-batch", Fault: "a delayed batch of messages is delivered again", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/outgoing.go", "c.GetNumber() < link.GetReceived() || ", ""}},
	},
	{
		Name: "c9-bound-twice", Fault: "a message is bound to two cells", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/outgoing.go", " || tx.Cells().HasBoundMessages(inbox)", ""}},
	},
	{
		Name: "c9-export-of-bound", Fault: "a session is exported while its message is bound", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/parcel.go", "case slices.ContainsFunc(p.Outgoing, cells.IsBound):", "case false:"}},
	},
	{
		Name: "c9-old-receipts", Fault: "delayed receipts settle a later batch", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/outgoing.go", "case c.GetNumber() != link.GetSent() || len(link.GetBatch()) == 0:", "case len(link.GetBatch()) == 0:"}},
	},
	{
		Name: "c9-local-overtakes", Fault: "a message overtakes an outgoing message after its receiver has arrived", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/message.go", ", tx.Cells().OutgoingQueues(m.From, m.To).OfSender.Count > 0:", ":"}},
	},
}
