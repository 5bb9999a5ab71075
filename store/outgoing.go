package store

import (
	"cmp"
	"slices"

	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/internal/wire"
)

// outgoingMessages holds the messages whose inbox may be in another cell (C9).
type outgoingMessages struct {
	// byInbox is ordered by slot first, so that a scan can skip the slots of a cell that is down.
	byInbox, byOrigin *btree.BTreeG[*message]
	sizes             queueSizes
	// bytes is the charge of all messages, and slotBytes divides it by the slots of their inboxes.
	bytes     uint64
	slotBytes map[uint32]uint64
	// boundIDs holds the messages of all pending batches, and boundInboxes counts them by inbox.
	boundIDs     map[uint64]bool
	boundInboxes map[string]int
}

func newOutgoingMessages() outgoingMessages {
	opts := btree.Options{NoLocks: true}
	return outgoingMessages{
		byInbox: btree.NewBTreeGOptions(lessOutgoing, opts), byOrigin: btree.NewBTreeGOptions(lessOrigin, opts),
		sizes: queueSizes{}, slotBytes: map[uint32]uint64{}, boundIDs: map[uint64]bool{}, boundInboxes: map[string]int{},
	}
}

func lessOutgoing(a, b *message) bool {
	if a.slot != b.slot {
		return a.slot < b.slot
	}
	return lessMessage(a, b)
}

func lessOrigin(a, b *message) bool {
	return cmp.Or(cmp.Compare(a.origin(), b.origin()), cmp.Compare(a.id, b.id)) < 0
}

// origin returns the session from which the message comes: its sender or, after a failure, its receiver.
func (m *message) origin() string {
	if m.failure != wire.Code_OK {
		return m.to
	}
	return m.from
}

func (m *message) outgoingQueueKeys() []queueKey {
	return append(m.queueKeys(), queueKey{m.origin(), unsentMessages})
}

func outgoingKey(inbox string, id uint64) *message {
	return &message{slot: wire.SlotOf(inbox), inbox: inbox, id: id}
}

// sentBy returns the messages that come from a session, in order.
func (t *outgoingMessages) sentBy(session string) (list []*message) {
	t.byOrigin.Ascend(&message{from: session}, func(m *message) bool {
		if m.origin() == session {
			list = append(list, m)
		}
		return m.origin() == session
	})
	return list
}

// resize counts m if sign is 1, and ceases to count it if sign is -1.
func (t *outgoingMessages) resize(m *message, sign int) {
	t.sizes.resize(m.outgoingQueueKeys(), m, sign)
	charge := uint64(sign * messageCharge(m.payload))
	t.bytes += charge
	if t.slotBytes[m.slot] += charge; t.slotBytes[m.slot] == 0 {
		delete(t.slotBytes, m.slot)
	}
}

func (t *outgoingMessages) isBound(m *message) bool { return t.boundIDs[m.id] }

func (t *outgoingMessages) bind(batch []*wire.MessageRef) {
	for _, ref := range batch {
		t.boundIDs[ref.GetId()] = true
		t.boundInboxes[ref.GetInbox()]++
	}
}

func (t *outgoingMessages) unbind(batch []*wire.MessageRef) {
	for _, ref := range batch {
		delete(t.boundIDs, ref.GetId())
		if t.boundInboxes[ref.GetInbox()]--; t.boundInboxes[ref.GetInbox()] == 0 {
			delete(t.boundInboxes, ref.GetInbox())
		}
	}
}

// sendsToBackloggedCell reports whether one of a Write's messages is for a cell that gets no more. Messages outlive
// their senders, so no bound on a sender keeps the messages for a cell that is down from using up the byte budget (P9).
// Once outgoing messages take an eighth of the budget, each cell is limited to an equal part of that eighth.
func (s *Store) sendsToBackloggedCell(sends []*wire.Message) bool {
	t, roster, limit := &s.cells.outgoing, &s.cells.roster, s.byteBudget/8
	if len(sends) == 0 || t.bytes <= limit {
		return false
	}
	backlog := map[uint32]uint64{}
	for slot, bytes := range t.slotBytes {
		backlog[roster.claimOn(slot).cell] += bytes
	}
	return slices.ContainsFunc(sends, func(m *wire.Message) bool {
		return !s.hasRow(m.GetTo()) && backlog[roster.claimOn(wire.SlotOf(m.GetTo())).cell] > limit/uint64(len(roster.records)+1)
	})
}

func (s *Store) enqueueOutgoing(m message) {
	s.numberMessage(&m)
	s.addOutgoing(&m)
	s.emitEvent(Event{Kind: EventOutgoingMessage})
}

func (s *Store) addOutgoing(m *message) {
	t := &s.cells.outgoing
	m.slot = wire.SlotOf(m.inbox)
	s.sum ^= s.h.hashOutgoing(m)
	s.used += uint64(messageCharge(m.payload))
	t.byInbox.Set(m)
	t.byOrigin.Set(m)
	t.resize(m, 1)
}

func (s *Store) removeOutgoing(m *message) {
	t := &s.cells.outgoing
	s.sum ^= s.h.hashOutgoing(m)
	s.used -= uint64(messageCharge(m.payload))
	t.byInbox.Delete(m)
	t.byOrigin.Delete(m)
	t.resize(m, -1)
}

func (h *hasher) hashOutgoing(m *message) uint64 {
	h.start(tagOutgoing, h.hashMessage(m))
	return h.sum()
}

func (s *Store) applyDispatchMessages(c *wire.DispatchMessages, res *wire.Result) {
	link, receiver := s.cells.links[c.GetCell()], s.cells.roster.records[c.GetCell()]
	switch {
	case s.cells.row == nil || len(c.GetInboxes()) > wire.BatchMessagesMax:
		res.Code = wire.Code_BAD_REQUEST
	case c.GetNumber() == link.GetSent():
		res.Duplicate = true
	case c.GetNumber() != link.GetSent()+1 || len(link.GetBatch()) > 0, c.GetCell() != s.cells.id() && (receiver == nil || receiver.GetRetired()):
		res.Code = wire.Code_RETRY
	default:
		batch := s.chooseBatch(c.GetInboxes())
		s.updateLink(c.GetCell(), func(l *wire.CellLink) {
			l.Sent, l.SentVersion, l.Batch = c.GetNumber(), s.cells.record().GetVersion(), batch
		})
	}
}

// chooseBatch returns the first messages for the inboxes, about equally many for each. It leaves out inboxes that
// have bound messages, and the messages of a session that is about to be exported, which would have to wait for them.
func (s *Store) chooseBatch(inboxes []string) (batch []*wire.MessageRef) {
	t, bytes, seen := &s.cells.outgoing, 0, map[string]bool{}
	for i, inbox := range inboxes {
		if seen[inbox] || t.boundInboxes[inbox] > 0 {
			continue
		}
		seen[inbox] = true
		limit := len(batch) + (wire.BatchMessagesMax-len(batch))/(len(inboxes)-i)
		t.byInbox.Ascend(outgoingKey(inbox, 0), func(m *message) bool {
			if m.inbox != inbox || len(batch) >= limit || bytes >= wire.BatchBytesMax {
				return false
			}
			if !s.isMovingToOtherCell(m.origin()) {
				batch, bytes = append(batch, &wire.MessageRef{Inbox: inbox, Id: m.id}), bytes+len(m.payload)
			}
			return true
		})
	}
	return batch
}

func (s *Store) isMovingToOtherCell(session string) bool {
	if !s.cells.record().GetOutgoing().Contains(wire.SlotOf(session)) {
		return false
	}
	r := s.row(session)
	return r != nil && r.migration != 0
}

func (s *Store) applyDeliverMessages(c *wire.DeliverMessages, res *wire.Result) {
	link := s.cells.links[c.GetSource()]
	switch {
	case s.cells.row == nil || len(c.GetMessages()) > wire.BatchMessagesMax:
		res.Code = wire.Code_BAD_REQUEST
		return
	case c.GetNumber() < link.GetReceived() || s.cells.list().HasRemoved(c.GetSource()):
		res.Code = wire.Code_REPLY_GONE
		return
	case c.GetNumber() == link.GetReceived():
		res.Duplicate, res.Receipts = true, link.GetReceipts()
		return
	case !s.hasRosterOf([]*wire.CellVersion{{Cell: c.GetSource(), Version: c.GetSourceVersion()}}):
		res.Code = wire.Code_RETRY
		return
	}
	var inboxes []uint64
	refused := map[string]*wire.Receipt{} // a message must not overtake a refused one
	for _, p := range c.GetMessages() {
		m := messageOf(p)
		receipt := refused[m.inbox]
		if receipt == nil {
			receipt = s.acceptMessage(*m)
		}
		if code := receipt.GetCode(); code != wire.Code_OK && !isFinalFailure(code) {
			refused[m.inbox] = receipt
		} else if code == wire.Code_OK {
			inboxes = append(inboxes, wire.SessionHash(m.inbox))
		}
		res.Receipts = append(res.Receipts, receipt)
	}
	s.updateLink(c.GetSource(), func(l *wire.CellLink) {
		l.Received, l.Receipts, l.Inboxes = c.GetNumber(), res.Receipts, slices.Compact(inboxes)
	})
}

// isFinalFailure reports whether a receipt's code means that the message's receiver does not exist.
func isFinalFailure(code wire.Code) bool {
	return code == wire.Code_UNKNOWN_SESSION || code == wire.Code_SESSION_CLOSED || code == wire.Code_SESSION_EXPIRED
}

// acceptMessage adds a message from another cell to its inbox, if that is here and has room.
func (s *Store) acceptMessage(m message) *wire.Receipt {
	r := s.row(m.inbox)
	switch {
	case r == nil:
		if cell, elsewhere := s.cells.otherCellOf(m.inbox); elsewhere {
			return &wire.Receipt{Code: wire.Code_OTHER_CELL, Cell: cell}
		}
		return &wire.Receipt{Code: s.missingSessionCode(m.inbox)}
	case m.failure != wire.Code_OK: // a return is never refused for lack of space (S9)
		if r.firstEpoch != m.fromEpoch {
			return &wire.Receipt{Code: wire.Code_UNKNOWN_SESSION}
		}
	case m.sent.isBefore(r.opened):
		return &wire.Receipt{Code: wire.Code_UNKNOWN_SESSION}
	case !s.messages.sizes.hasRoom(m.from, m.to, queueSize{1, len(m.payload)}, nil):
		return &wire.Receipt{Code: wire.Code_INBOX_FULL}
	case s.wouldExceedBudget(messageCharge(m.payload)):
		return &wire.Receipt{Code: wire.Code_BUDGET_EXCEEDED}
	}
	s.enqueueMessage(m)
	return &wire.Receipt{}
}

func (s *Store) applySettleMessages(c *wire.SettleMessages, res *wire.Result) {
	link := s.cells.links[c.GetCell()]
	switch {
	case c.GetNumber() != link.GetSent() || len(link.GetBatch()) == 0:
		res.Duplicate = true
		return
	case len(c.GetReceipts()) != len(link.GetBatch()):
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	for i, ref := range link.GetBatch() {
		m, _ := s.cells.outgoing.byInbox.Get(outgoingKey(ref.GetInbox(), ref.GetId()))
		switch code := c.GetReceipts()[i].GetCode(); {
		case code == wire.Code_OK:
			s.removeOutgoing(m)
		case isFinalFailure(code):
			s.removeOutgoing(m)
			s.returnMessage(s.firstValidWorker(), *m, code, "the receiver does not exist, or its id was opened later")
		}
	}
	s.updateLink(c.GetCell(), func(l *wire.CellLink) { l.Batch = nil })
	if s.cells.roster.records[c.GetCell()].GetRetired() {
		s.publishRecord(nil) // it may have released that cell
	}
}

// firstValidWorker returns the id of a worker that is not fenced, or "".
func (s *Store) firstValidWorker() (id string) {
	s.workers.Scan(func(w *worker) bool {
		if w.state != wire.WorkerState_WORKER_STATE_FENCED {
			id = w.id
		}
		return id == ""
	})
	return id
}

// OutgoingMessages returns the number of messages that wait to leave this cell.
func (c Cells) OutgoingMessages() int { return c.s.cells.outgoing.byInbox.Len() }

// OutgoingInboxes calls visit for the inboxes that have outgoing messages, none of them bound. It begins after the
// inbox after, or at the first if that is empty, and skips the slots for which skip is true. It ends when
// visit returns false.
func (c Cells) OutgoingInboxes(after string, skip func(slot uint32) bool, visit func(inbox string) bool) {
	t, from := &c.s.cells.outgoing, &message{}
	if after != "" {
		from = outgoingKey(after, 1<<64-1)
	}
	for {
		var m *message
		t.byInbox.Ascend(from, func(first *message) bool { m = first; return false })
		switch {
		case m == nil:
			return
		case skip(m.slot):
			from = &message{slot: m.slot + 1}
		case t.boundInboxes[m.inbox] > 0 || visit(m.inbox):
			from = &message{slot: m.slot, inbox: m.inbox, id: 1<<64 - 1}
		default:
			return
		}
	}
}

// PendingBatch returns the command that delivers the messages that are bound to a cell, or nil.
func (c Cells) PendingBatch(cell uint32) *wire.DeliverMessages {
	link := c.Link(cell)
	if len(link.GetBatch()) == 0 {
		return nil
	}
	d := &wire.DeliverMessages{Source: c.ID(), Number: link.GetSent(), SourceVersion: link.GetSentVersion()}
	for _, ref := range link.GetBatch() {
		m, _ := c.s.cells.outgoing.byInbox.Get(outgoingKey(ref.GetInbox(), ref.GetId()))
		d.Messages = append(d.Messages, m.proto())
	}
	return d
}
