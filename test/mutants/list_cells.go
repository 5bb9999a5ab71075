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
		Edits: []Edit{{"store/slots.go", "return in.GetSource(), true", "return in.GetSource(), false"}},
	},
	{
		Name: "c1-ceded-is-home", Fault: "a cell opens sessions in slots that it has ceded", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/slots.go", "exported || c.row.GetCeded() != nil", "exported"}},
	},
	{
		Name: "c1-cede-with-rows", Fault: "slots are ceded with sessions in them", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/slots.go", "case s.Cells().SessionsIn(h) > 0:", "case false:"}},
	},
	{
		Name: "c1-expect-again", Fault: "a delayed ExpectSlots makes the slots arrive again", Package: "test/explore/handoff", Tests: exploredCells,
		Edits: []Edit{{"store/slots.go", "case h.GetGeneration() <= s.cells.links[h.GetSource()].GetExpected(), s.isAbandoned(h):", "case false:"}},
	},
	{
		Name: "c1-offer-again", Fault: "a delayed OfferSlots makes the slots leave again", Package: "store", Tests: randomCells,
		Edits: []Edit{
			{"store/slots.go", "case h.GetGeneration() != own.GetGeneration()+1 || countSlotsIn(own.GetSlots(), h) != h.GetCount():", "case countSlotsIn(own.GetSlots(), h) != h.GetCount():"},
			{"store/slots.go", " || !isSameHandoff(s.cells.roster.records[h.GetTarget()].GetIncoming(), h):", ":"},
		},
	},
	{
		Name: "c2-export-without-freeze", Fault: "a session is exported without its owner's freeze", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/migration.go", "case s.isValidOwner(m.source) && c.GetAttested() != m.id:", "case s.isValidOwner(m.source) && c.GetAttested() != m.id && !s.isForeignTarget(m.target):"}},
	},
	{
		Name: "c2-export-of-stale-snapshot", Fault: "a session is exported although it has changed since its snapshot", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/migration.go", "code != wire.Code_TARGET_STALE && c.GetChange() != r.change", "code != wire.Code_TARGET_STALE && c.GetChange() != r.change && !s.isForeignTarget(m.target)"}},
	},
	{
		Name: "c2-idle-export-with-client", Fault: "a batch exports a session that has a client", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/move_idle.go", "|| r.hasAttachedClient() ||", "|| r.hasAttachedClient() && !s.isForeignTarget(to) ||"}},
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
		Edits: []Edit{{"store/slots.go", "_, exported := c.exported.Get(session)", "exported := false"}},
	},
	{
		Name: "c3-forget-before-own", Fault: "the source drops its parcels before the target owns the slots", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/slots.go", "case s.cells.roster.claimOn(h.GetFirst()).generation < h.GetGeneration():", "case false:"}},
	},
	{
		Name: "c3-own-without-count", Fault: "the target owns the slots before it has all sessions", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/slots.go", "case c.GetExported() != uint64(s.cells.imported.Len()):", "case false:"}},
	},
	{
		Name: "c4-import-twice", Fault: "a repeated import brings back a session that has ended", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/parcel.go", "if !s.cells.imported.Contains(rows[i].id) {", "if !s.hasRow(rows[i].id) {"}},
	},
	{
		Name: "c4-import-replaces-row", Fault: "a repeated import replaces the session", Package: "store", Tests: randomCells, Cells: true,
		Edits: append([]Edit{{"store/parcel.go", "if !s.cells.imported.Contains(rows[i].id) {", "if true {"}}, RepeatedImports...),
	},
	{
		Name: "c4-import-after-handoff", Fault: "a delayed import works after its handoff", Package: "store", Tests: randomCells,
		Edits: []Edit{
			{"store/parcel.go", "case !isSameHandoff(s.cells.record().GetIncoming(), h):", "case s.cells.row == nil:"},
			{"store/parcel.go", "if !s.cells.imported.Contains(rows[i].id) {", "if !s.cells.imported.Contains(rows[i].id) && !s.hasRow(rows[i].id) {"},
		},
	},
	{
		Name: "c5-import-keeps-counter", Fault: "an import does not raise the epoch counter", Package: "store", Tests: randomCells, Cells: true,
		Edits: []Edit{{"store/parcel.go", "\ts.epochs = max(s.epochs, p.GetEpochs())\n", ""}},
	},
	{
		Name: "c5-own-keeps-counter", Fault: "OwnSlots does not raise the epoch counter", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/slots.go", "\ts.epochs = max(s.epochs, c.GetEpochs())\n", ""}},
	},
	{
		Name: "c5-shared-first-epochs", Fault: "two cells give sessions the same first epoch", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/session.go", "\ts.skipToOwnFirstEpoch()\n", ""}},
	},
	{
		Name: "c6-replies-stay-behind", Fault: "a parcel lacks the deduplication windows of nodes", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/parcel.go", "\tr.rebase(&s.h, shift, s.position)\n", "\tr.rebase(&s.h, shift, s.position)\n\tfor _, w := range slices.Clone(r.windows) {\n\t\tif strings.HasPrefix(w.client, callerPrefix) {\n\t\t\tr.dropWindow(w.client)\n\t\t}\n\t}\n"}},
	},
	{
		Name: "c6-inbox-stays-behind", Fault: "a parcel lacks the inbox", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/parcel.go", "messageProtos(inbox)", "messageProtos(inbox[:0])"}},
	},
	{
		Name: "c6-outgoing-stays-behind", Fault: "a parcel lacks the unsent messages", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/parcel.go", "messageProtos(outgoing)", "messageProtos(outgoing[:0])"}},
	},
	{
		Name: "c6-times-not-shifted", Fault: "alarms and TTLs keep the log times of the source", Package: "store", Tests: randomCells, Cells: true,
		Edits: []Edit{{"store/parcel.go", "timeShift{from: p.GetTimeUs(), to: s.timeUS}", "timeShift{}"}},
	},
	{
		Name: "c6-ttl-restarts", Fault: "a TTL begins again in a cell whose log is younger than the TTL", Package: "test/explore/handoff", Tests: exploredCells,
		Edits: []Edit{{"store/timejump.go", "\t\treturn r.expiresUS\n", "\t\treturn r.ttlUS * min(r.expiresUS, 1)\n"}},
	},
	{
		Name: "c6-records-stay-behind", Fault: "a parcel comes without its idempotency records", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/parcel_read.go", "\treturn p, records\n", "\treturn p, records[:0]\n"}},
	},
	{
		Name: "c6-pushes-stay-behind", Fault: "a parcel lacks the push history", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/parcel.go", "s.replacePushHistory(r, p.GetPushes())", "s.replacePushHistory(r, nil)"}},
	},
	{
		Name: "c6-revocations-stay-behind", Fault: "a parcel lacks the revocations", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/parcel.go", "\t\ts.mergeRevocation(revocationOf(v), shift.apply(v.GetUntilUs()))\n", "\t\t_ = v\n"}},
	},
	{
		Name: "c6-lifted-revocation-returns", Fault: "the source keeps the revocations of slots that have left", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/slots.go", "if v.session != \"\" && h.Contains(wire.SlotOf(v.session)) {", "if false {"}},
	},
	{
		Name: "c7-closed-stay-behind", Fault: "closed records stay in the source", Package: "store", Tests: randomCells, Cells: true,
		Edits: []Edit{{"store/parcel.go", "\t\ts.addClosed(v)\n", ""}},
	},
	{
		Name: "c7-clock-stays-behind", Fault: "no command raises the open clock", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/cell.go", "if us > s.openClockUS() {", "if false {"}},
	},
	{
		Name: "c7-clock-of-cede", Fault: "OwnSlots has the open clock of CedeSlots, although closed records have expired since", Package: "test/explore/handoff", Tests: exploredCells,
		Edits: []Edit{{"store/parcel_read.go", "\t\tcmd.ClockUs = c.s.openClockUS()\n", ""}},
	},
	{
		Name: "c8-import-with-old-roster", Fault: "an import works although the target's roster is older than the source's", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/parcel.go", "case !s.hasRosterOf(c.GetRoster()):", "case false:"}},
	},
	{
		Name: "c8-roster-goes-back", Fault: "a delayed copy replaces a newer record", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/roster.go", " || r.GetVersion() <= old.GetVersion()", ""}},
	},
	{
		Name: "c8-foreign-window-dropped", Fault: "the window of a valid foreign node is dropped", Package: "store", Tests: randomCells, Cells: true,
		Edits: []Edit{{"store/node_calls.go", "return s.isValidCaller(owner{", "return s.isValidOwner(owner{"}},
	},
	{
		Name: "c8-fenced-caller", Fault: "a fenced foreign node's call is accepted", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/roster.go", " && w.GetState() != wire.WorkerState_WORKER_STATE_FENCED", ""}},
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
		Edits: []Edit{{"store/outgoing.go", "if seen[inbox] || t.boundInboxes[inbox] > 0 {", "if seen[inbox] {"}},
	},
	{
		Name: "c9-export-of-bound", Fault: "a session is exported while its message is bound", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/parcel.go", "if slices.ContainsFunc(s.cells.outgoing.sentBy(r.id), s.cells.outgoing.isBound) {", "if false {"}},
	},
	{
		Name: "c9-old-receipts", Fault: "delayed receipts settle a later batch", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/outgoing.go", "case c.GetNumber() != link.GetSent() || len(link.GetBatch()) == 0:", "case len(link.GetBatch()) == 0:"}},
	},
	{
		Name: "c9-local-overtakes", Fault: "a message overtakes an outgoing message after its receiver has arrived", Package: "store", Tests: randomCells,
		Edits: []Edit{{"store/message.go", ", s.cells.outgoing.sizes[queueKey{m.to, m.from}].count > 0:", ":"}},
	},
}
