package store

import (
	"cmp"
	"slices"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare(
		(*wire.Command).GetResolveDeadLetter,
		applyResolveDeadLetter,
		properties{level: 5, init: afterInit, firstCell: anyCell, waits: waitsForRecovery, followers: followersAwait},
	)
}

// checkSends validates the messages that a Write sends to other sessions.
func checkSends(tx *state.Tx, sends []*wire.Message) wire.Code {
	var total state.Size
	for _, m := range sends {
		total = total.Plus(state.MessageSize(m))
		switch {
		case tx.CheckSessionID(m.GetTo()) != wire.Code_OK:
			return wire.Code_BAD_SESSION_ID
		case m.GetMethod() == "" || len(m.GetMethod()) > wire.MethodBytesMax || len(m.GetTraceparent()) > wire.TraceparentBytes || !isValidOpen(m.GetOpen()):
			return wire.Code_BAD_REQUEST
		case total.Exceeds(wire.SendsMax, wire.SendBytesMax):
			return wire.Code_INBOX_FULL
		}
	}
	return wire.Code_OK
}

// hasCapacityToSend reports whether the given session may send the messages without exceeding a limit on waiting messages.
// Each receiver's inbox is limited. So are the sender's failed messages that have come back and that it has not handled
// yet; the store never refuses such a return, so it stops further sends instead. The sender's messages that wait for
// other cells are limited in total, because it could otherwise fill a queue for each of countless ids in a cell that is
// down (P9).
func hasCapacityToSend(tx *state.Tx, from string, sends []*wire.Message) bool {
	if len(sends) == 0 {
		return true
	}
	cells, added := tx.Cells(), map[string]state.Size{}
	for _, m := range sends {
		to := m.GetTo()
		added[to] = added[to].Plus(state.MessageSize(m))
		if !tx.WaitingQueues(from, to).Plus(cells.OutgoingQueues(from, to)).HasCapacity(added[to]) || !tx.FitsUserShare(m, added[to]) {
			return false
		}
	}
	return !tx.ReturnedMessages(from).Exceeds(wire.InboxMax, wire.InboxBytesMax) &&
		!cells.UnsentMessages(from).Exceeds(wire.InboxMax, wire.InboxBytesMax) && !sendsToBackloggedCell(tx, sends)
}

// numberMessage gives m a new Id, which orders the queue that m is about to enter. In m's first queue it also sets
// m.Cause, from which the idempotency key of the message's handler derives. Other cells, and other restores of the same
// backup, use the same ids, so the cause includes hashOfLog.
func numberMessage(tx *state.Tx, m *wire.Message) {
	m.Id = tx.AllocateEpoch()
	if m.Cause == 0 {
		m.Cause = hashOfLog(tx) + m.Id
	}
}

// hashOfLog returns a hash of the cluster's id and the id of this cell's Raft log, which are both random. So the result
// differs between all cells and clusters, and between two restores of one backup.
func hashOfLog(tx *state.Tx) uint64 {
	return xxhash.Sum64(slices.Concat(tx.Cluster().GetClusterId(), tx.Cells().Row().GetLogId()))
}

// enqueueMessage appends m to the inbox of its receiver, or of its sender if m has failed, and has that session woken
// if it sleeps. It modifies m, and stores it without a copy.
func enqueueMessage(tx *state.Tx, m *wire.Message) {
	m.SlotGeneration, m.SlotRecord, m.Open = 0, 0, nil
	numberMessage(tx, m)
	state.Messages.Put(tx, m)
	tx.Rouse(state.InboxOf(m))
	tx.Emit(state.Event{Kind: state.EventMessage, Session: state.InboxOf(m)})
}

// sendMessages enqueues the messages that a Write of the session s sends to other sessions. A message for a session of
// another cell waits in the outgoing queue. A message for a session that does not exist goes back to s at once as
// failed, unless the message asks to open its receiver.
func sendMessages(tx *state.Tx, s *state.Session, sends []*wire.Message) {
	for _, p := range sends {
		m := &wire.Message{
			From:        s.ID,
			FromEpoch:   s.FirstEpoch,
			To:          p.GetTo(),
			Method:      p.GetMethod(),
			Payload:     p.GetPayload(),
			Traceparent: p.GetTraceparent(),
			User:        p.GetUser(),
		}
		if m.Open = proto.CloneOf(p.GetOpen()); m.Open != nil {
			m.Open.StateVersion = s.StateVersion
		}
		exists, missing := headerOfLive(tx, m.To) != nil, wire.Code_OK
		if !exists {
			missing = tx.MissingSessionCode(m.To)
		}
		switch {
		// A message must not overtake earlier messages of its sender that still wait in the outgoing queue.
		case missing == wire.Code_OTHER_CELL, tx.Cells().OutgoingQueues(m.From, m.To).OfSender.Count > 0:
			sendThroughCourier(tx, m)
		case exists && hasOtherOpener(tx, tx.Header(m.To), m):
			returnMessage(tx, s.Owner.Worker, m, wire.Code_SESSION_EXISTS, otherOpenerText)
		case exists:
			enqueueMessage(tx, m)
		case m.Open != nil:
			openAndEnqueue(tx, s, m)
		default:
			returnMessage(tx, s.Owner.Worker, m, missing, "the receiver does not exist")
		}
	}
}

// sendThroughCourier puts a new message into the outgoing queue, from which the leader later delivers it to the cell of
// its receiver. It records in m the version of the receiver's slot (its hash bucket of session ids), so that a session
// that is opened later under the same id can refuse the message (C11).
func sendThroughCourier(tx *state.Tx, m *wire.Message) {
	sent := tx.Cells().SlotVersionOf(m.To)
	m.SlotGeneration, m.SlotRecord = sent.Generation, sent.Record
	enqueueOutgoing(tx, m)
}

// returnMessage sends the message m back to its sender, after it has set the code and the text of the failure in m. If
// m has failed before, or its sender has ended, m becomes a dead letter instead, and an event asks the worker with the id
// reporter to report that. The message that announces a session's expiry has no sender, and is dropped silently.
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
		keepDeadLetter(tx, reporter, m)
	}
}

// keepDeadLetter stores m if there is space, and has the worker with the id reporter report it.
func keepDeadLetter(tx *state.Tx, reporter string, m *wire.Message) {
	kind := state.EventMessageDropped
	if tx.MayKeepDeadLetter(m) {
		state.DeadLetters.Put(tx, m)
		kind = state.EventDeadLetter
	}
	tx.Emit(state.Event{Kind: kind, Worker: reporter, Message: m})
}

// applyDeliveryWrite applies the Write of the handler that has received a message from another session, and removes the
// message from the inbox. So each message takes effect at most once.
func applyDeliveryWrite(tx *state.Tx, s *state.Session, c *wire.Write, res *wire.Result) {
	d := c.GetDelivery()
	switch m := tx.InboxMessage(s.ID, d.GetId()); {
	case m == nil:
		res.Duplicate = true
	case overtakesFirstMessage(tx, s, m):
		res.Code = wire.Code_SEQ_MISMATCH
	case m.ExpiresUs != 0 && !s.IsExpiring: // from a backup of release 0.5; the expiry is announced again
		state.Messages.Delete(tx, m)
		res.Duplicate = true
	case d.GetStays():
		applyUnattendedWrite(tx, s, c, nil, res)
	case applyUnattendedWrite(tx, s, c, m, res):
		state.Messages.Delete(tx, m)
		if d.GetFailure() != wire.Code_OK {
			returnMessage(tx, s.Owner.Worker, m, d.GetFailure(), d.GetFailureText())
		}
		if m.ExpiresUs != 0 {
			finishExpiry(tx, s)
		}
	}
}

// overtakesFirstMessage reports whether m must wait for the first message of the inbox, which is of the same sender or announces
// the expiry. The owner keeps the order of the others, because a check here would read all messages that are held back.
func overtakesFirstMessage(tx *state.Tx, s *state.Session, m *wire.Message) bool {
	first := tx.Inbox(s.ID, 0, 1)[0]
	return first.Id != m.Id && (s.IsExpiring || first.RetryTimer().Equal(m.RetryTimer()))
}

// applyResolveDeadLetter discards a dead letter, or sends it to the session that has its receiver's id now.
func applyResolveDeadLetter(tx *state.Tx, c *wire.ResolveDeadLetter, res *wire.Result) {
	if c.GetCause() == 0 {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	letter := tx.DeadLetter(c.GetCause())
	if letter == nil {
		res.Duplicate = true
		return
	}
	if !c.GetDiscard() {
		res.Code = sendAgain(tx, proto.CloneOf(letter))
	}
	if res.Code == wire.Code_OK {
		state.DeadLetters.Delete(tx, letter)
	}
}

func sendAgain(tx *state.Tx, m *wire.Message) wire.Code {
	m.Failure, m.FailureText = wire.Code_OK, ""
	switch missing := tx.MissingSessionCode(m.To); {
	case m.TaskKey != "":
		return wire.Code_BAD_REQUEST
	case !hasCapacityToSend(tx, m.From, []*wire.Message{m}):
		return wire.Code_INBOX_FULL
	case tx.HasSession(m.To):
		enqueueMessage(tx, m)
	case missing == wire.Code_OTHER_CELL:
		sendThroughCourier(tx, m)
	default:
		return missing
	}
	return wire.Code_OK
}
