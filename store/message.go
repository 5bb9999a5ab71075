package store

import (
	"cmp"
	"slices"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// checkSends validates a Write's messages without reference to the state.
func checkSends(sends []*wire.Message) wire.Code {
	var total state.Size
	for _, m := range sends {
		total = total.Plus(state.MessageSize(m))
		switch {
		case state.CheckSessionID(m.GetTo()) != wire.Code_OK:
			return wire.Code_BAD_SESSION_ID
		case m.GetMethod() == "" || len(m.GetMethod()) > wire.MethodBytesMax || len(m.GetTraceparent()) > wire.TraceparentBytes || !isValidOpen(m.GetOpen()):
			return wire.Code_BAD_REQUEST
		case total.Exceeds(wire.SendsMax, wire.SendBytesMax):
			return wire.Code_INBOX_FULL
		}
	}
	return wire.Code_OK
}

// hasRoomToSend reports whether a session may send the messages. A sender must also handle its returned messages before it
// sends more, because a return is never refused. Its outgoing messages are bounded in total too, because any id of a cell
// that is down has a queue (P9).
func hasRoomToSend(tx *state.Tx, from string, sends []*wire.Message) bool {
	if len(sends) == 0 {
		return true
	}
	cells, added := tx.Cells(), map[string]state.Size{}
	for _, m := range sends {
		to := m.GetTo()
		added[to] = added[to].Plus(state.MessageSize(m))
		if !tx.WaitingQueues(from, to).Plus(cells.OutgoingQueues(from, to)).HasRoom(added[to]) {
			return false
		}
	}
	return !tx.ReturnedMessages(from).Exceeds(wire.InboxMax, wire.InboxBytesMax) &&
		!cells.UnsentMessages(from).Exceeds(wire.InboxMax, wire.InboxBytesMax) && !sendsToBackloggedCell(tx, sends)
}

// numberMessage gives m its place in a queue and, in its first queue, its cause. Other cells, and other restores of the
// same backup, use the same message ids. Their cluster id or their log id differs, and both are random.
func numberMessage(tx *state.Tx, m *wire.Message) {
	m.Id = tx.AllocateEpoch()
	if m.Cause == 0 {
		m.Cause = hashOfLog(tx) + m.Id
	}
}

// hashOfLog returns a number that differs between all cells and clusters, and between two restores of one backup.
func hashOfLog(tx *state.Tx) uint64 {
	return xxhash.Sum64(slices.Concat(tx.Cluster().GetClusterId(), tx.Cells().Row().GetLogId()))
}

// enqueueMessage appends m, which it modifies, to its inbox.
func enqueueMessage(tx *state.Tx, m *wire.Message) {
	m.SlotGeneration, m.SlotRecord, m.Open = 0, 0, nil
	numberMessage(tx, m)
	state.Messages.Put(tx, m)
	tx.Rouse(state.InboxOf(m))
	tx.Emit(Event{Kind: EventMessage, Session: state.InboxOf(m)})
}

// sendMessages enqueues the messages of a session's Write. A message to a session that does not exist returns at once,
// unless it opens that session.
func sendMessages(tx *state.Tx, s *state.Session, sends []*wire.Message) {
	for _, p := range sends {
		m := &wire.Message{
			From:        s.ID,
			FromEpoch:   s.FirstEpoch,
			To:          p.GetTo(),
			Method:      p.GetMethod(),
			Payload:     p.GetPayload(),
			Traceparent: p.GetTraceparent(),
		}
		if m.Open = proto.CloneOf(p.GetOpen()); m.Open != nil {
			m.Open.StateVersion = s.StateVersion
		}
		exists, missing := tx.HasSession(m.To), wire.Code_OK
		if !exists {
			missing = tx.MissingSessionCode(m.To)
		}
		switch {
		case missing == wire.Code_OTHER_CELL, tx.Cells().OutgoingQueues(m.From, m.To).OfSender.Count > 0: // it must not overtake
			sendThroughCourier(tx, m)
		case exists:
			enqueueMessage(tx, m)
		case m.Open != nil:
			openAndEnqueue(tx, s, m)
		default:
			returnMessage(tx, s.Owner.Worker, m, missing, "the receiver does not exist")
		}
	}
}

// sendThroughCourier enqueues a new message, which it modifies, as an outgoing message.
func sendThroughCourier(tx *state.Tx, m *wire.Message) {
	sent := tx.Cells().SlotVersionOf(m.To)
	m.SlotGeneration, m.SlotRecord = sent.Generation, sent.Record
	enqueueOutgoing(tx, m)
}

// returnMessage enqueues m, which it modifies, for its sender, with the reason of its failure. It drops a message that has
// failed before, or whose sender has ended, and reports that to the worker reporter.
func returnMessage(tx *state.Tx, reporter string, m *wire.Message, failure wire.Code, text string) {
	if m.ExpiresUs != 0 {
		return
	}
	first, sender := m.Failure == wire.Code_OK, tx.Header(m.From)
	m.Failure, m.FailureText, m.Open = cmp.Or(m.Failure, failure), cmp.Or(m.FailureText, truncateNote(text)), nil
	switch {
	case first && sender != nil && sender.FirstEpoch == m.FromEpoch:
		enqueueMessage(tx, m)
	case first && sender == nil && tx.MissingSessionCode(m.From) == wire.Code_OTHER_CELL:
		enqueueOutgoing(tx, m)
	default:
		tx.Emit(Event{Kind: EventMessageDropped, Worker: reporter, Message: m})
	}
}

// applyDeliveryWrite applies the outcome of a message's handler, at most once and in the inbox's order.
func applyDeliveryWrite(tx *state.Tx, s *state.Session, c *wire.Write, res *wire.Result) {
	d, inbox := c.GetDelivery(), tx.Inbox(s.ID, 0, 1)
	if res.Duplicate = len(inbox) == 0 || inbox[0].Id > d.GetId(); res.Duplicate {
		return
	}
	switch m := inbox[0]; {
	case m.Id < d.GetId():
		res.Code = wire.Code_SEQ_MISMATCH
	case m.ExpiresUs != 0 && m.ExpiresUs != s.ExpiresUS: // an earlier handler has set a timer
		state.Messages.Delete(tx, m)
		res.Duplicate = true
	case applyUnattendedWrite(tx, s, c, res):
		state.Messages.Delete(tx, m)
		if d.GetFailure() != wire.Code_OK {
			returnMessage(tx, s.Owner.Worker, m, d.GetFailure(), d.GetFailureText())
		}
		if m.ExpiresUs != 0 && m.ExpiresUs == s.ExpiresUS { // unless the hook has set a timer
			endSession(tx, s, wire.Code_SESSION_EXPIRED, "session expired")
		}
	}
}
