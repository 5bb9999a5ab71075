package store

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/table"
)

func init() {
	declare((*wire.Command).GetDispatchMessages, applyDispatchMessages, properties{1, afterInit, anyCell, waitsForRecovery, followersLag})
	declare((*wire.Command).GetDeliverMessages, applyDeliverMessages, properties{1, afterInit, anyCell, waitsForSender, followersAwait})
	declare((*wire.Command).GetSettleMessages, applySettleMessages, properties{1, afterInit, anyCell, runsInRecovery, followersLag})
}

func waitsForSender(cells Cells, c *wire.Command) bool {
	return cells.Recovering() || cells.IsFenced(c.GetDeliverMessages().GetSource())
}

// sendsToBackloggedCell reports whether one of a Write's messages is for a cell that gets no more. Messages outlive their
// senders, so no bound on a sender keeps the messages for a cell that is down from using up the byte budget (P9). Once
// outgoing messages take an eighth of the budget, each cell is limited to an equal part of that eighth.
func sendsToBackloggedCell(tx *state.Tx, sends []*wire.Message) bool {
	cells, limit := tx.Cells(), tx.Cluster().GetByteBudget()/8
	if cells.OutgoingBytes() <= limit {
		return false
	}
	backlogs, part := cells.Backlogs(), limit/uint64(len(cells.Others())+1)
	return slices.ContainsFunc(sends, func(m *wire.Message) bool {
		return !tx.HasSession(m.GetTo()) && backlogs[cells.HomeOf(wire.SlotOf(m.GetTo()))] > part
	})
}

// enqueueOutgoing appends m, which it modifies, to the messages that leave this cell.
func enqueueOutgoing(tx *state.Tx, m *wire.Message) {
	numberMessage(tx, m)
	state.Outgoing.Put(tx, m)
	tx.Emit(Event{Kind: EventOutgoingMessage})
}

func applyDispatchMessages(tx *state.Tx, c *wire.DispatchMessages, res *wire.Result) {
	cells := tx.Cells()
	switch link, receiver := cells.Link(c.GetCell()), cells.Copy(c.GetCell()); {
	case !cells.Enabled() || len(c.GetInboxes()) > wire.BatchMessagesMax:
		res.Code = wire.Code_BAD_REQUEST
	case c.GetNumber() == link.GetSent():
		res.Duplicate = true
	case c.GetNumber() != link.GetSent()+1 || len(link.GetBatch()) > 0,
		c.GetCell() != cells.ID() && (receiver == nil || receiver.GetRetired()):
		res.Code = wire.Code_RETRY
	default:
		batch := chooseBatch(tx, c.GetInboxes())
		tx.UpdateLink(c.GetCell(), func(l *wire.CellLink) {
			l.Sent, l.SentVersion, l.Batch = c.GetNumber(), cells.Own().GetVersion(), batch
		})
	}
}

// chooseBatch returns the first messages for the inboxes, about equally many for each. It leaves out inboxes that have
// bound messages, and the messages of a session that is about to be exported, which would have to wait for them.
func chooseBatch(tx *state.Tx, inboxes []string) (batch []*wire.MessageRef) {
	size, seen := 0, map[string]bool{}
	for i, inbox := range inboxes {
		if seen[inbox] || tx.Cells().HasBoundMessages(inbox) {
			continue
		}
		seen[inbox] = true
		limit := len(batch) + (wire.BatchMessagesMax-len(batch))/(len(inboxes)-i)
		for m := range state.Outgoing.Scan(tx, table.Range{Prefix: state.SessionKey(nil, inbox)}) {
			if len(batch) >= limit || size >= wire.BatchBytesMax {
				break
			}
			if !isMovingToOtherCell(tx, state.OriginOf(m)) {
				batch, size = append(batch, &wire.MessageRef{Inbox: inbox, Id: m.Id}), size+len(m.Payload)
			}
		}
	}
	return batch
}

func isMovingToOtherCell(tx *state.Tx, session string) bool {
	if !tx.Cells().Own().GetOutgoing().Contains(wire.SlotOf(session)) {
		return false
	}
	s := tx.Header(session)
	return s != nil && s.Migration != 0
}

func applyDeliverMessages(tx *state.Tx, c *wire.DeliverMessages, res *wire.Result) {
	cells := tx.Cells()
	switch link := cells.Link(c.GetSource()); {
	case !cells.Enabled() || len(c.GetMessages()) > wire.BatchMessagesMax:
		res.Code = wire.Code_BAD_REQUEST
		return
	case c.GetNumber() < link.GetReceived() || cells.List().HasRemoved(c.GetSource()):
		res.Code = wire.Code_REPLY_GONE
		return
	case c.GetNumber() == link.GetReceived():
		res.Duplicate, res.Receipts = true, link.GetReceipts()
		return
	case !cells.HasRosterOf([]*wire.CellVersion{{Cell: c.GetSource(), Version: c.GetSourceVersion()}}):
		res.Code = wire.Code_RETRY
		return
	}
	var inboxes []uint64
	refused := map[string]*wire.Receipt{} // a message must not overtake a refused one
	for _, m := range c.GetMessages() {
		inbox := state.InboxOf(m)
		receipt := refused[inbox]
		if receipt == nil {
			receipt = acceptMessage(tx, m)
		}
		if code := receipt.GetCode(); code != wire.Code_OK && !isFinalFailure(code) {
			refused[inbox] = receipt
		} else if code == wire.Code_OK {
			inboxes = append(inboxes, wire.SessionHash(inbox))
		}
		res.Receipts = append(res.Receipts, receipt)
	}
	tx.UpdateLink(c.GetSource(), func(l *wire.CellLink) {
		l.Received, l.Receipts, l.Inboxes = c.GetNumber(), res.Receipts, slices.Compact(inboxes)
	})
}

// isFinalFailure reports whether a receipt's code means that the message's receiver does not exist, and is not opened.
func isFinalFailure(code wire.Code) bool {
	return code == wire.Code_UNKNOWN_SESSION || code == wire.Code_SESSION_CLOSED || code == wire.Code_SESSION_EXPIRED ||
		code == wire.Code_QUOTA_EXCEEDED
}

// acceptMessage adds a message from another cell to its inbox, if that is here and has room.
func acceptMessage(tx *state.Tx, m *wire.Message) *wire.Receipt {
	inbox, sent := state.InboxOf(m), state.SlotVersion{Generation: m.GetSlotGeneration(), Record: m.GetSlotRecord()}
	switch s := tx.Header(inbox); {
	case s == nil:
		if cell, elsewhere := tx.Cells().OtherCellOf(inbox); elsewhere {
			return &wire.Receipt{Code: wire.Code_OTHER_CELL, Cell: cell}
		}
		code := tx.MissingSessionCode(inbox)
		if m.GetOpen() != nil {
			code = openReceiver(tx, m)
		}
		if code != wire.Code_OK {
			return &wire.Receipt{Code: code}
		}
	case m.GetFailure() != wire.Code_OK: // a return is never refused for lack of space (S9)
		if s.FirstEpoch != m.GetFromEpoch() {
			return &wire.Receipt{Code: wire.Code_UNKNOWN_SESSION}
		}
	case sent.IsBefore(s.Opened) && !isMeantFor(s, m):
		return &wire.Receipt{Code: wire.Code_UNKNOWN_SESSION}
	case !tx.WaitingQueues(m.GetFrom(), inbox).HasRoom(state.MessageSize(m)):
		return &wire.Receipt{Code: wire.Code_INBOX_FULL}
	case tx.WouldExceedBudget(state.MessageCharge(m)):
		return &wire.Receipt{Code: wire.Code_BUDGET_EXCEEDED}
	}
	enqueueMessage(tx, proto.CloneOf(m))
	return &wire.Receipt{}
}

func applySettleMessages(tx *state.Tx, c *wire.SettleMessages, res *wire.Result) {
	link := tx.Cells().Link(c.GetCell())
	switch {
	case c.GetNumber() != link.GetSent() || len(link.GetBatch()) == 0:
		res.Duplicate = true
		return
	case len(c.GetReceipts()) != len(link.GetBatch()):
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	for i, ref := range link.GetBatch() {
		switch m, code := tx.Cells().Outgoing(ref), c.GetReceipts()[i].GetCode(); {
		case code == wire.Code_OK:
			state.Outgoing.Delete(tx, m)
		case code == wire.Code_QUOTA_EXCEEDED:
			state.Outgoing.Delete(tx, m)
			returnMessage(tx, firstValidWorker(tx), m, code, notOpenedText)
		case isFinalFailure(code):
			state.Outgoing.Delete(tx, m)
			returnMessage(tx, firstValidWorker(tx), m, code, "the receiver does not exist, or its id was opened later")
		}
	}
	tx.UpdateLink(c.GetCell(), func(l *wire.CellLink) { l.Batch = nil })
	if tx.Cells().Copy(c.GetCell()).GetRetired() {
		tx.PublishRecord(nil) // it may have released that cell
	}
}

// firstValidWorker returns the id of a worker that is not fenced, or "".
func firstValidWorker(tx *state.Tx) string {
	for w := range state.Workers.All(tx) {
		if w.State != wire.WorkerState_WORKER_STATE_FENCED {
			return w.Id
		}
	}
	return ""
}
