package store

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// A recovered cell has lost commits that other cells have seen. It serves nothing until it has fenced its former
// log in all other cells, reconciled its record with theirs, and purged the sessions of the slots that it no longer
// has (C10). See "Recovery" in internal/leader/cells/DESIGN.md.

// cellLeap is EpochLeap for a cell, each of whose Opens may advance the counter by wire.CellsMax.
const cellLeap = EpochLeap * wire.CellsMax

// purgeMax bounds the sessions that one PurgeSessions examines (S6).
const purgeMax = 1024

// Recovering reports whether this cell was recovered or restored, and does not serve yet.
func (c Cells) Recovering() bool { return c.s.cells.row.GetRecovery() != nil }

// CheckServing returns UNAVAILABLE while this cell is recovering. Each port checks it before it looks at a request's
// credentials, because tokens, secrets and revocations are those of the backup until then (P7).
func (c Cells) CheckServing() error {
	if c.Recovering() {
		return wire.Errorf(wire.Code_UNAVAILABLE, "cell %s is recovering, and serves nothing until it has reconciled with all other cells: retry", c.Row().GetRecord().GetName())
	}
	return nil
}

// Unreconciled reports whether this cell is recovering, and its slots are not decided yet.
func (c Cells) Unreconciled() bool { return c.Recovering() && !c.Row().GetRecovery().GetReconciled() }

// RecoveredUS returns the number of the newest known recovery of a cell, or 0.
func (c Cells) RecoveredUS(cell uint32) uint64 {
	if cell == c.ID() {
		return c.s.cells.record().GetRecoveredUs()
	}
	return max(c.Link(cell).GetFencedUs(), c.s.cells.roster.records[cell].GetRecoveredUs())
}

// IsFenced reports whether another cell is recovering, as far as this cell knows. The roster's copy of its record is
// then that of its former log.
func (c Cells) IsFenced(cell uint32) bool {
	return c.Link(cell).GetFencedUs() > c.s.cells.roster.records[cell].GetRecoveredUs()
}

// waitsForRecovery reports whether cmd must be refused with RETRY, because this cell or the other cell that it
// concerns is recovering.
func (c Cells) waitsForRecovery(cmd *wire.Command) bool {
	switch k := cmd.GetKind().(type) {
	case *wire.Command_ExpectSlots:
		return c.Recovering() || c.IsFenced(k.ExpectSlots.GetHandoff().GetSource())
	case *wire.Command_OfferSlots:
		return c.Recovering() || c.IsFenced(k.OfferSlots.GetHandoff().GetTarget())
	case *wire.Command_ForgetSlots: // the target may have lost the sessions
		return c.IsFenced(k.ForgetSlots.GetHandoff().GetTarget())
	case *wire.Command_DeliverMessages:
		return c.Recovering() || c.IsFenced(k.DeliverMessages.GetSource())
	case *wire.Command_Revoke: // the first cell gets back its revocations of identities this way
		return c.Recovering() && k.Revoke.GetSession() != ""
	case *wire.Command_Open, *wire.Command_Assign, *wire.Command_Expire, *wire.Command_ReplaceSecret, *wire.Command_LiftRevocation,
		*wire.Command_BindClose, *wire.Command_NoteAct, *wire.Command_KeyWrite,
		*wire.Command_DispatchMessages, *wire.Command_AddCell, *wire.Command_SetCellState, *wire.Command_PauseHandoffs,
		*wire.Command_RetireCell, *wire.Command_RemoveCell,
		*wire.Command_RotateKeys, *wire.Command_CreateApiToken, *wire.Command_RevokeApiToken:
		return c.Recovering()
	}
	return false
}

// EmptyCell returns a state of the cell with the given name that has no slots and no sessions. It stands in for a
// backup of that cell, and needs RecoverAsNewCluster. EmptyCell fails with UNKNOWN_CELL if s does not list the cell.
func (s *Store) EmptyCell(name string) (*Store, error) {
	list := s.cells.list()
	i := slices.IndexFunc(list.GetMembers(), func(m *wire.CellMember) bool { return m.GetName() == name })
	if i < 0 {
		return nil, wire.Errorf(wire.Code_UNKNOWN_CELL, "the backup does not list a cell %q: use a later backup", name)
	}
	e, own := New(), &wire.CellRecord{Id: list.Members[i].GetId(), Name: name}
	e.clusterID, e.byteBudget, e.featureLevel, e.leaseUS, e.keys = s.clusterID, s.byteBudget, s.featureLevel, s.leaseUS, s.keys
	e.index, e.epochs, e.timeUS, e.wallClock = s.index, s.epochs, s.timeUS, s.wallClock
	if own.Id == wire.FirstCell {
		own.Cells = list
	}
	e.setCellRow(&wire.CellRow{Record: own})
	for _, r := range append(s.Cells().Others(), s.Cells().Record(s.cells.id())) {
		if r.GetId() != own.Id {
			e.replaceRecord(nil, r)
		}
	}
	e.cells.roster.rebuildClaims(own)
	return e, nil
}

// beginCellRecovery is the part of RecoverAsNewCluster that concerns a cell. It ends the outgoing handoff, whose
// parcels become rows again: the target may have lost them, and otherwise they are purged.
func (s *Store) beginCellRecovery(b Recovery, newCluster bool) {
	c := &s.cells
	for _, id := range c.exported.Keys() {
		p, _ := s.Cells().Parcel(id)
		if r, err := loadRow(&s.h, p.GetRow()); err == nil {
			s.addParcelContent(r, p, &wire.ImportSessions{Handoff: c.record().GetOutgoing()})
		}
	}
	s.clearExported()
	if old := c.roster.records[wire.FirstCell]; old != nil && newCluster { // its keys are the former cluster's
		now := proto.CloneOf(old)
		now.Settings = nil
		s.replaceRecord(old, now)
	}
	s.updateCellRow(func(row *wire.CellRow) {
		r := row.Record
		row.LogId, row.Ceded, row.HoldUntilUs = b.LogID, nil, 0
		if row.Recovery == nil || row.Recovery.Reconciled {
			row.Recovery = &wire.CellRecovery{Version: r.Version}
		}
		r.RecoveredUs, r.Outgoing = max(b.Floor, r.RecoveredUs+1), nil
		if c.imported.Len() == 0 {
			r.Incoming = nil
		}
	})
}

// recoveredParcel returns a row of an unreconciled cell as a parcel, or nil. It leaves out the messages that do not fit.
func (s *Store) recoveredParcel(session string) *wire.Parcel {
	r := s.row(session)
	if r == nil || !s.Cells().Unreconciled() {
		return nil
	}
	p := s.newParcel(r)
	room := wire.ParcelBytesMax - proto.Size(&wire.Parcel{Row: p.Row, Revocations: p.Revocations})
	overflows := func(m *wire.Message) bool {
		room -= messageCharge(m.GetPayload())
		return room < 0
	}
	p.Inbox, p.Outgoing = slices.DeleteFunc(p.Inbox, overflows), slices.DeleteFunc(p.Outgoing, overflows)
	return p
}

func (s *Store) applyFenceCell(c *wire.FenceCell, res *wire.Result) {
	cell := c.GetCell()
	switch known := s.Cells().RecoveredUS(cell); {
	case s.cells.row == nil || cell == s.cells.id():
		res.Code = wire.Code_BAD_REQUEST
	case s.cells.list().HasRemoved(cell):
		res.Code = wire.Code_UNKNOWN_CELL
	case c.GetRecoveredUs() < known:
		res.Code = wire.Code_STALE_EPOCH
	case c.GetRecoveredUs() == known:
		res.Duplicate = true
	default:
		s.updateLink(cell, func(l *wire.CellLink) { l.FencedUs = c.GetRecoveredUs() })
		if h := s.cells.record().GetIncoming(); h != nil && h.GetSource() == cell && s.cells.imported.Len() == 0 {
			s.publishRecord(func(r *wire.CellRecord) { r.Incoming = nil })
		}
	}
}

// Report returns this cell's state for the ReconcileCell of another cell.
func (c Cells) Report(to uint32) *wire.CellReport {
	own, link := c.s.cells.record(), c.Link(to)
	highest := max(c.s.epochs, own.GetVersion(), own.GetGeneration())
	for _, r := range c.s.cells.roster.records {
		highest = max(highest, r.GetVersion(), r.GetGeneration())
	}
	return &wire.CellReport{
		Record: &wire.CellRecord{
			Id: own.GetId(), Slots: own.GetSlots(), Generation: own.GetGeneration(), Outgoing: own.GetOutgoing(), Incoming: own.GetIncoming(),
			RecoveredUs: own.GetRecoveredUs(),
		},
		Unreconciled: c.Unreconciled(), Highest: highest, ClockUs: c.OpenClockUS(), Imported: uint64(c.s.cells.imported.Len()),
		Link:           &wire.CellLink{Sent: link.GetSent(), Received: link.GetReceived(), Receipts: link.GetReceipts()},
		RevocationsSum: c.s.identityRevocations.sum, BatchPending: len(link.GetBatch()) > 0,
	}
}

// ListAfterRecovery returns the list of cells that an unreconciled cell must reconcile with. former is the newest
// copy of its record that another cell has, or nil.
func (c Cells) ListAfterRecovery(former *wire.CellRecord) *wire.CellList {
	if c.hasLostSettings(former) {
		return former.GetCells()
	}
	return c.List()
}

// hasLostSettings reports whether this is the first cell, and former has later settings and a later list of cells.
func (c Cells) hasLostSettings(former *wire.CellRecord) bool {
	return c.ID() == wire.FirstCell && former.GetCells() != nil && former.GetVersion() > c.Row().GetRecovery().GetVersion()
}

// CheckReconcile returns the code with which cmd would be refused, and the cell that it waits for.
func (c Cells) CheckReconcile(cmd *wire.ReconcileCell) (code wire.Code, cell uint32) {
	reports := map[uint32]*wire.CellReport{}
	for _, p := range append(slices.Clone(cmd.GetReports()), c.Report(c.ID())) {
		if id := p.GetRecord().GetId(); reports[id] == nil && isValidRecord(p.GetRecord()) && p.GetHighest() <= EpochMax-cellLeap {
			reports[id] = p
		} else {
			return wire.Code_BAD_REQUEST, id
		}
	}
	list := c.ListAfterRecovery(cmd.GetFormer())
	if !isValidRecord(cmd.GetFormer()) || list.Member(c.ID()) == nil {
		return wire.Code_BAD_REQUEST, c.ID()
	}
	for _, m := range list.GetMembers() {
		p := reports[m.GetId()]
		if p == nil || p.GetRecord().GetRecoveredUs() < c.Link(m.GetId()).GetFencedUs() {
			return wire.Code_RETRY, m.GetId()
		}
		if h := p.GetRecord().GetIncoming(); h != nil && reports[h.GetSource()].GetUnreconciled() {
			code, cell = wire.Code_SESSIONS_LEFT, h.GetSource()
		}
		if code == wire.Code_OK && p.GetUnreconciled() && m.GetId() < c.ID() { // so that two cells never take the same slots
			code, cell = wire.Code_SESSIONS_LEFT, m.GetId()
		}
	}
	return code, cell
}

func (s *Store) applyReconcileCell(c *wire.ReconcileCell, res *wire.Result) {
	cells := s.Cells()
	if res.Duplicate = !cells.Unreconciled(); res.Duplicate {
		return
	}
	if res.Code, res.Cell = cells.CheckReconcile(c); res.Code != wire.Code_OK {
		return
	}
	id, list, own := cells.ID(), cells.ListAfterRecovery(c.GetFormer()), cells.Report(cells.ID())
	base := own.GetHighest()
	for _, p := range c.GetReports() {
		base = max(base, p.GetHighest())
		s.raiseOpenClock(p.GetClockUs())
	}
	base += cellLeap
	if cells.hasLostSettings(c.GetFormer()) {
		s.adoptSettings(c.GetFormer())
	} else {
		s.adoptSettings(s.cells.roster.records[wire.FirstCell])
	}
	retired := s.cells.record().GetRetired() || c.GetFormer().GetRetired()
	claims, running := decideClaims(append(slices.Clone(c.GetReports()), own))
	slots := slotsOf(claims, id, !retired && list.Member(id).GetState() != wire.CellState_CELL_STATE_NEW, base)
	incoming := s.cells.record().GetIncoming()
	if !isSameHandoff(running[incoming.GetSource()], incoming) {
		incoming = nil
		s.clearImported()
	}
	s.epochs = base
	s.updateCellRow(func(row *wire.CellRow) { row.Recovery.Reconciled = true })
	s.publishRecord(func(r *wire.CellRecord) {
		r.Version, r.Generation, r.Slots, r.Incoming, r.Retired = base, base, slots, incoming, retired && len(slots) == 0
		if former := c.GetFormer(); former.GetVersion() > cells.Row().GetRecovery().GetVersion() {
			r.Given, r.Received = former.GetGiven(), former.GetReceived()
		}
		if id == wire.FirstCell {
			r.Cells = proto.CloneOf(list)
			r.Cells.NextId += wire.CellsMax // a cell that no other cell knows counts as removed
		}
	})
	s.dropRemovedCells()
	for _, p := range append(slices.Clone(c.GetReports()), own) { // the link to itself may bind messages that are to be purged
		s.restartLink(p, running[p.GetRecord().GetId()], base)
	}
}

// decideClaims returns the newest claim on each slot, and by source the handoffs that no cell has completed.
func decideClaims(reports []*wire.CellReport) (claims *[wire.Slots]claim, running map[uint32]*wire.Handoff) {
	claims, running = new([wire.Slots]claim), map[uint32]*wire.Handoff{}
	add := func(cell, first, count uint32, generation uint64) {
		for slot := first; slot < first+count; slot++ {
			if old := &claims[slot]; !old.known || old.generation < generation {
				*old = claim{generation, cell, true}
			}
		}
	}
	var outgoing []*wire.Handoff
	for _, p := range reports {
		if h := p.GetRecord().GetOutgoing(); h != nil {
			outgoing = append(outgoing, h)
		}
	}
	for _, p := range reports {
		r := p.GetRecord()
		for _, run := range withoutSlots(r.GetSlots(), r.GetOutgoing()) {
			add(r.GetId(), run.GetFirst(), run.GetCount(), run.GetGeneration())
		}
		// If the source has forgotten the handoff, the target has lost its OwnSlots.
		if h := r.GetIncoming(); h != nil && p.GetUnreconciled() && !slices.ContainsFunc(outgoing, func(o *wire.Handoff) bool { return isSameHandoff(o, h) }) {
			add(r.GetId(), h.GetFirst(), h.GetCount(), h.GetGeneration())
		}
	}
	slices.SortStableFunc(outgoing, func(a, b *wire.Handoff) int { return cmp.Compare(b.GetGeneration(), a.GetGeneration()) })
	for _, h := range outgoing {
		if !slices.ContainsFunc(claims[h.GetFirst():][:h.GetCount()], func(c claim) bool { return c.generation >= h.GetGeneration() }) {
			add(h.GetSource(), h.GetFirst(), h.GetCount(), h.GetGeneration()-1)
			running[h.GetSource()] = h
		}
	}
	return claims, running
}

// slotsOf returns the slots that a cell has won, and with unclaimed also the slots that no cell claims. They get
// a new generation, so that no claim in any backup is newer.
func slotsOf(claims *[wire.Slots]claim, cell uint32, unclaimed bool, generation uint64) (runs []*wire.SlotRange) {
	var run *wire.SlotRange
	for slot, c := range claims {
		switch {
		case c.known && c.cell != cell, !c.known && !unclaimed:
			run = nil
		case run == nil:
			run = &wire.SlotRange{First: uint32(slot), Count: 1, Generation: generation}
			runs = append(runs, run)
		default:
			run.Count++
		}
	}
	return runs
}

// restartLink makes the link to the cell of a report usable again. running is that cell's unfinished handoff, or nil.
// Batches go on from the number base, which the former log has not used.
func (s *Store) restartLink(p *wire.CellReport, running *wire.Handoff, base uint64) {
	cell, theirs := p.GetRecord().GetId(), p.GetLink()
	s.applySettleMessages(&wire.SettleMessages{Cell: cell, Number: theirs.GetReceived(), Receipts: theirs.GetReceipts()}, &wire.Result{})
	s.updateLink(cell, func(l *wire.CellLink) {
		l.Sent, l.Batch, l.Expected = base, nil, p.GetRecord().GetGeneration()
		if running != nil && running.GetTarget() == s.cells.id() && !isSameHandoff(s.cells.record().GetIncoming(), running) {
			l.Expected = running.GetGeneration() - 1 // the source repeats ExpectSlots, and sends its parcels again
		}
		regainReceipts(l, p, s.cells.record())
	})
}

func (s *Store) applyPurgeSessions(_ *wire.PurgeSessions, res *wire.Result) {
	switch {
	case !s.Cells().Recovering():
		res.Duplicate = true
		return
	case s.Cells().Unreconciled(), !s.Cells().HasRevocationsOfRoster():
		res.Code = wire.Code_RETRY
		return
	}
	own := s.cells.record()
	isForeign := func(session string) bool {
		one := &wire.Handoff{First: wire.SlotOf(session), Count: 1}
		return countSlotsIn(own.GetSlots(), one) == 0 && !own.GetIncoming().Contains(one.First)
	}
	var ids []string
	s.sessions.Ascend(slot{live: rowWithID(s.cells.row.GetRecovery().GetPurgedTo() + "\x00")}, func(e slot) bool {
		ids = append(ids, e.id())
		return len(ids) < purgeMax
	})
	for _, id := range ids {
		if isForeign(id) {
			s.removeWithMessages(s.row(id))
		}
	}
	if len(ids) == purgeMax {
		s.updateCellRow(func(row *wire.CellRow) { row.Recovery.PurgedTo = ids[purgeMax-1] })
		return
	}
	for _, v := range s.revocations.Items() {
		if v.session != "" && isForeign(v.session) {
			s.removeRevocation(v)
		}
	}
	s.updateCellRow(func(row *wire.CellRow) { row.Recovery = nil })
	s.publishRecord(nil)
}

// BackupPart describes a snapshot as a part of a backup of all cells.
type BackupPart struct {
	Cell string // the cell's name; empty if the cluster has never had a second cell
	// Sum is a checksum. The sums of several snapshots add up to 0, modulo 2^64, if there is one snapshot of each
	// listed cell, each slot is in exactly one of them, and they agree on the handoffs that have moved sessions.
	Sum uint64
}

// Part describes the snapshot.
func (p *Snapshot) Part() (part BackupPart) {
	own := p.cells.row.GetRecord()
	if own == nil {
		return part
	}
	var h hasher
	term := func(kind string, numbers ...uint64) uint64 {
		h.start(tagCell, 0)
		h.addString(kind)
		for _, n := range numbers {
			h.addUint64(n)
		}
		return h.sum()
	}
	slots := func(first, count uint32) uint64 {
		return term("slot", uint64(first+count)) - term("slot", uint64(first))
	}
	handoff := func(o *wire.Handoff) uint64 { return term("handoff", uint64(o.GetSource()), o.GetGeneration()) }
	part = BackupPart{Cell: own.GetName(), Sum: term("cell", uint64(own.GetId()))}
	for _, run := range own.GetSlots() {
		part.Sum += slots(run.GetFirst(), run.GetCount())
	}
	if p.cells.exported.Len() > 0 {
		part.Sum += handoff(own.GetOutgoing())
	}
	if p.cells.imported.Len() > 0 {
		part.Sum -= handoff(own.GetIncoming())
	}
	if own.GetId() == wire.FirstCell {
		part.Sum -= slots(0, wire.Slots)
		for _, m := range own.GetCells().GetMembers() {
			part.Sum -= term("cell", uint64(m.GetId()))
		}
	}
	return part
}
