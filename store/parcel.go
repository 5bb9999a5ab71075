package store

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// reasonOtherCell is the reason in the history entry of an imported session's first owner in its new cell.
const reasonOtherCell = "moved from another cell"

// isForeignTarget reports whether the target of a move is not a worker of this cell.
func (s *Store) isForeignTarget(to owner) bool {
	return s.cells.row != nil && s.worker(to.worker) == nil
}

// checkForeignTarget returns OK if the session's slot is leaving for the cell of to, and to can own the session.
func (s *Store) checkForeignTarget(r *row, to owner) wire.Code {
	w, h := s.cells.roster.workers[to.worker], s.cells.record().GetOutgoing()
	switch {
	case !s.isValidCaller(to):
		return wire.Code_TARGET_STALE
	case !h.Contains(wire.SlotOf(r.id)) || h.GetTarget() != w.cell:
		return wire.Code_HANDOFF_ENDED
	case w.row.GetStateVersion() < r.stateVersion:
		return wire.Code_STATE_TOO_NEW
	}
	return wire.Code_OK
}

// exportSession replaces a row by its parcel (C3, C6). The caller has checked the target, and that the owner can
// no longer act (C2). followed is set if any client moves with the session. Unless it returns OK, nothing has changed.
func (s *Store) exportSession(r *row, to owner, idle, followed bool) wire.Code {
	if slices.ContainsFunc(s.cells.outgoing.sentBy(r.id), s.cells.outgoing.isBound) {
		return wire.Code_RETRY // C9
	}
	p := s.newParcel(r)
	if !followed && proto.Size(p) > wire.ParcelBytesMax {
		p = s.newParcel(s.withoutExcessReplies(r))
	}
	p.TargetRecoveredUs = s.cells.roster.records[s.cells.roster.workers[to.worker].cell].GetRecoveredUs()
	if p.Target, p.Idle = to.proto(), idle; proto.Size(p) > wire.ParcelBytesMax {
		return wire.Code_STATE_TOO_LARGE
	}
	s.removeWithMessages(r)
	s.addParcel(p)
	s.publishReceipts(r.id)
	return wire.Code_OK
}

// withoutExcessReplies returns a copy of r as a write would leave it once all clients are detached. So clients
// that do not acknowledge their replies cannot keep a session in its cell (P9).
func (s *Store) withoutExcessReplies(r *row) *row {
	r = r.clone(s.gen)
	s.detachAllClients(r, 0)
	clients, _ := s.windowsToEvict(r)
	for _, client := range clients {
		r.dropWindow(client)
	}
	return r
}

// newParcel returns all of a session, without a target.
func (s *Store) newParcel(r *row) *wire.Parcel {
	inbox, outgoing, revocations := s.messages.list(r.id, 0, -1), s.cells.outgoing.sentBy(r.id), s.revocationsOf(r.id)
	p := &wire.Parcel{
		Row: r.proto(), Inbox: messageProtos(inbox), Outgoing: messageProtos(outgoing),
		TimeUs: s.timeUS, Epochs: s.epochs,
	}
	if !s.isExpiryAnnounced(r) {
		p.Row.ExpiresUs = s.expiryOf(r)
	}
	for _, v := range revocations {
		p.Revocations = append(p.Revocations, v.proto())
	}
	return p
}

// removeWithMessages removes a row with its inbox, its unbound outgoing messages and its revocations.
func (s *Store) removeWithMessages(r *row) {
	s.removeRow(r)
	for _, m := range s.messages.list(r.id, 0, -1) {
		s.removeMessage(m)
	}
	for _, m := range slices.DeleteFunc(s.cells.outgoing.sentBy(r.id), s.cells.outgoing.isBound) {
		s.removeOutgoing(m)
	}
	for _, v := range s.revocationsOf(r.id) {
		s.removeRevocation(v)
	}
	s.emitEvent(Event{Kind: EventSession, Session: r.id, Worker: r.owner.worker})
}

func (s *Store) addParcel(p *wire.Parcel) {
	c, hash := &s.cells, hashProto(tagParcel, p)
	c.exported.Set(p.GetRow().GetId(), p)
	c.exportedSum ^= hash
	c.exportedBytes += p.GetRow().GetBytes()
	s.sum ^= hash
	s.used += p.GetRow().GetBytes()
}

func (s *Store) markImported(session string) {
	s.h.start(tagImported, 0)
	s.h.addString(session)
	s.cells.imported.Insert(strings.Clone(session))
	s.cells.importedSum ^= s.h.sum()
	s.sum ^= s.h.sum()
}

func (s *Store) applyImportSessions(c *wire.ImportSessions, res *wire.Result) {
	h := c.GetHandoff()
	if c.GetLive() && len(c.GetParcels()) == 1 && s.reportImportedRow(c.GetParcels()[0], res) {
		res.Duplicate = true
		return
	}
	switch {
	case !isSameHandoff(s.cells.record().GetIncoming(), h):
		res.Code = wire.Code_HANDOFF_ENDED
		return
	case !s.hasRosterOf(c.GetRoster()):
		res.Code = wire.Code_RETRY
		return
	}
	rows := make([]*row, len(c.GetParcels()))
	for i, p := range c.GetParcels() {
		r, err := loadRow(&s.h, p.GetRow())
		if err != nil || !h.Contains(wire.SlotOf(r.id)) || c.GetLive() && i > 0 {
			res.Code = wire.Code_BAD_REQUEST
			return
		}
		rows[i] = r
	}
	s.raiseOpenClock(c.GetClockUs())
	s.importRecordsWithoutRow(c)
	for i, p := range c.GetParcels() {
		if !s.cells.imported.Contains(rows[i].id) {
			s.importSession(rows[i], p, c)
		}
		if c.GetLive() {
			s.reportImportedRow(p, res)
		}
	}
}

// reportImportedRow adds the session's row to res, and returns true, if the import of p has made its target the
// owner and that epoch lasts.
func (s *Store) reportImportedRow(p *wire.Parcel, res *wire.Result) bool {
	r := s.row(p.GetRow().GetId())
	if r == nil || len(r.history) < 2 {
		return false
	}
	if last := r.history[len(r.history)-2:]; last[0].epoch != p.GetRow().GetEpoch() || last[1].reason != reasonOtherCell {
		return false
	}
	res.Before, res.After, res.Epoch, res.Row = r.change, r.change, r.epoch, r.proto()
	return true
}

// importSession adds r, the row of p, to the tables. The parcel's target becomes the owner if it has all of
// the session. Otherwise the session has no owner, as after a crash.
func (s *Store) importSession(r *row, p *wire.Parcel, c *wire.ImportSessions) {
	s.markImported(r.id)
	if p.GetTarget() != nil && p.GetTargetRecoveredUs() < s.cells.record().GetRecoveredUs() { // the former log may have served it
		s.markRecovered(r)
	}
	s.addParcelContent(r, p, c)
}

// addParcelContent is importSession without the record of the import.
func (s *Store) addParcelContent(r *row, p *wire.Parcel, c *wire.ImportSessions) {
	s.epochs = max(s.epochs, p.GetEpochs())
	shift := timeShift{from: p.GetTimeUs(), to: s.timeUS}
	r.rebase(&s.h, shift, s.position)
	if to := ownerOf(p.GetTarget()); (c.GetLive() || p.GetIdle()) && s.isValidOwner(to) && s.canRead(to, r) {
		s.giveToTarget(r, to, ownerChange{reason: reasonOtherCell, migration: s.position}, c.GetWarm())
	} else {
		r.owner.incarnation = 0 // the former owner may be a valid worker of this cell
		s.emitEvent(Event{Kind: EventSession, Session: r.id})
	}
	s.addRow(r)
	for _, q := range p.GetInbox() {
		m := messageOf(q)
		m.expiresUS = shift.apply(m.expiresUS)
		s.addMessage(m)
	}
	for _, q := range p.GetOutgoing() {
		s.enqueueOutgoing(*messageOf(q))
	}
	for _, v := range p.GetRevocations() {
		s.mergeRevocation(revocationOf(v), shift.apply(v.GetUntilUs()))
	}
	s.replacePushHistory(r, p.GetPushes())
}

// importRecordsWithoutRow adds the records of c that the cell does not have yet.
func (s *Store) importRecordsWithoutRow(c *wire.ImportSessions) {
	for _, p := range c.GetRecords() {
		v := recordOf(p)
		if _, exists := s.records.positions[v.key.indexKey(v.share)]; !exists {
			v.position, v.untilUS = s.records.nextPosition(s.position), saturatingAdd(s.EntryTimeUS(), v.untilUS)
			s.addRecord(v)
		}
	}
	for _, p := range c.GetClosed() {
		v := closedOf(p)
		v.untilUS = saturatingAdd(s.EntryTimeUS(), v.untilUS)
		s.addClosed(v)
	}
	for _, p := range c.GetRevocations() {
		s.mergeRevocation(revocationOf(p), timeShift{to: s.timeUS}.apply(p.GetUntilUs()))
	}
}

// timeShift converts log times of one cell to another's. from and to are taken to be the same moment, although
// to is later. So a converted time may be late, but never early (C6).
type timeShift struct{ from, to uint64 }

// apply converts a log time. It keeps 0, which stands for none, and returns 0 for no other time.
func (t timeShift) apply(us uint64) uint64 {
	switch {
	case us == 0:
		return 0
	case us >= t.from:
		return max(saturatingAdd(t.to, us-t.from), 1)
	}
	return max(t.to-min(t.to, t.from-us), 1)
}

// rebase converts the times and positions of a row from the log of another cell. position is the current command's.
func (r *row) rebase(h *hasher, shift timeShift, position uint64) {
	r.change, r.migration = position, 0
	if r.expiresUS != 0 {
		r.expiresUS = shift.apply(r.expiresUS)
	}
	for _, old := range slices.Clone(r.timers) {
		t := proto.CloneOf(old)
		t.DueUs, t.Set = shift.apply(t.DueUs), position
		if t.State != nil {
			t.State.ScheduledUs = shift.apply(t.State.ScheduledUs)
		}
		r.replaceTimer(t.Id, t)
	}
	for _, m := range slices.Clone(r.members) {
		r.replaceMember(m.Id, MemberAfter(&wire.MemberChange{Member: m}, position))
	}
	// Only the order of attachments matters, and all positions of this log are above their number.
	var attached []*window
	for i := range r.windows {
		if r.windows[i].attached != 0 {
			attached = append(attached, &r.windows[i])
		}
	}
	slices.SortStableFunc(attached, func(a, b *window) int { return cmp.Compare(a.attached, b.attached) })
	var rank, last uint64
	for _, w := range attached {
		if w.attached != last {
			rank++
		}
		last, w.attached = w.attached, rank
		r.rehashWindow(h, w)
	}
}
