package store

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/table"
)

func init() {
	declare((*wire.Command).GetDispatchMessages, applyDispatchMessages,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: waitsForRecovery, followers: followersLag})
	declare((*wire.Command).GetDeliverMessages, applyDeliverMessages,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: waitsForSender, followers: followersAwait})
	declare((*wire.Command).GetSettleMessages, applySettleMessages,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersLag})
}

// waitsForSender reports whether a DeliverMessages must be refused for now, because this cell or the sending cell is
// recovering.
func waitsForSender(cells state.Cells, c *wire.Command) bool {
	return cells.Recovering() || cells.IsFenced(c.GetDeliverMessages().GetSource())
}

// sendsToBackloggedCell reports whether one of a Write's messages is for another cell for which too many messages wait
// already. Once all outgoing messages take a 64th of the cluster's disk budget, each cell is limited to an equal
// part of that amount. A limit for each sender would not keep the messages for a cell that is down from using up the
// budget, because messages outlive their senders (P9).
func sendsToBackloggedCell(tx *state.Tx, sends []*wire.Message) bool {
	cells, limit := tx.Cells(), tx.Cluster().GetDiskBudget()/64
	if cells.OutgoingBytes() <= limit {
		return false
	}
	backlogs, part := cells.Backlogs(), limit/uint64(len(cells.Others())+1)
	return slices.ContainsFunc(sends, func(m *wire.Message) bool {
		return !tx.HasSession(m.GetTo()) && backlogs[cells.HomeOf(wire.SlotOf(m.GetTo()))] > part
	})
}

// enqueueOutgoing appends m to the outgoing queue, from which the leader delivers messages to the cells of their
// receivers. It gives m a new id, and stores m without a copy.
func enqueueOutgoing(tx *state.Tx, m *wire.Message) {
	numberMessage(tx, m)
	state.Outgoing.Put(tx, m)
	tx.Emit(state.Event{Kind: state.EventOutgoingMessage})
}

// applyDispatchMessages chooses the next batch of outgoing messages for a cell, and binds the messages to that cell
// until SettleMessages, so that no other cell gets them too (C9).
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

// chooseBatch selects the outgoing messages for the next batch to another cell: the oldest messages for the sessions
// whose ids are in inboxes, about equally many for each. It skips a receiver that still has a message in an unsettled
// batch, so that messages stay in order. It also skips the messages from a session that is about to move to another
// cell, because that move would have to wait for the batch.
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

// applyDeliverMessages adds a batch of messages from another cell to their inboxes, and returns one receipt for each
// message. It stores the receipts, so that a repeat of the batch gets the same receipts and delivers nothing.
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

// isFinalFailure reports whether the code with which another cell has refused a message is final, so that the message
// goes back to its sender instead of being retried. That is so if the receiver does not exist or has another opener, or
// a quota prevents opening it.
func isFinalFailure(code wire.Code) bool {
	return code.IsGone() || code == wire.Code_QUOTA_EXCEEDED || code == wire.Code_SESSION_EXISTS
}

// acceptMessage adds a message from another cell to its inbox, and opens the receiver first if the message asks for
// that. The returned receipt has the code OK, or says why the message was refused, for example because the receiver is
// not in this cell or its inbox is full.
func acceptMessage(tx *state.Tx, m *wire.Message) *wire.Receipt {
	inbox, sent := state.InboxOf(m), state.SlotVersion{Generation: m.GetSlotGeneration(), Record: m.GetSlotRecord()}
	switch s := headerOfLive(tx, inbox); {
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
	case hasOtherOpener(tx, s, m):
		return &wire.Receipt{Code: wire.Code_SESSION_EXISTS}
	case sent.IsBefore(s.Opened) && !isMeantFor(s, m):
		return &wire.Receipt{Code: wire.Code_UNKNOWN_SESSION}
	case tx.Summarize(s).FailedWork > 0 && exceedsShareOfInbox(tx, m): // it would hold back all messages of its cell
		return &wire.Receipt{Code: wire.Code_QUOTA_EXCEEDED}
	case !tx.WaitingQueues(m.GetFrom(), inbox).HasCapacity(state.MessageSize(m)), exceedsShareOfInbox(tx, m):
		return &wire.Receipt{Code: wire.Code_INBOX_FULL}
	case tx.WouldExceedBudget(state.MessageCharge(m)):
		return &wire.Receipt{Code: wire.Code_BUDGET_EXCEEDED}
	}
	enqueueMessage(tx, proto.CloneOf(m))
	return &wire.Receipt{}
}

// exceedsShareOfInbox reports whether too many messages of the sender or of the user of m wait for its receiver.
func exceedsShareOfInbox(tx *state.Tx, m *wire.Message) bool {
	size := state.MessageSize(m)
	return tx.WaitingQueues(m.GetFrom(), m.GetTo()).OfSender.Plus(size).Exceeds(wire.SendsMax, wire.SendBytesMax) ||
		!tx.FitsUserShare(m, size)
}

// applySettleMessages applies the receipts for a batch of messages in the sending cell. It deletes the delivered
// messages, returns those that have failed for good, and leaves the others for a later batch.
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
			returnMessage(
				tx,
				firstValidWorker(tx),
				m,
				code,
				"a quota keeps the receiver from opening, or from taking more of these messages",
			)
		case code == wire.Code_SESSION_EXISTS:
			state.Outgoing.Delete(tx, m)
			returnMessage(tx, firstValidWorker(tx), m, code, otherOpenerText)
		case isFinalFailure(code):
			state.Outgoing.Delete(tx, m)
			returnMessage(tx, firstValidWorker(tx), m, code, "the receiver does not exist, or its id was opened later")
		}
	}
	tx.UpdateLink(c.GetCell(), func(l *wire.CellLink) { l.Batch = nil })
	if tx.Cells().Copy(c.GetCell()).GetRetired() {
		// This cell's record lists the retired cells from which it needs no more responses.
		tx.PublishRecord(nil)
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
