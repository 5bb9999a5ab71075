package state

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Messages holds the messages between sessions that wait for delivery, ordered by the receiving session and then by id.
// The sender's Write adds a message, and the receiver's Write removes it, so a message takes effect once without any
// record of past deliveries (M1). A message stays if its sender ends. It is stored outside the receiving session,
// because only a session's owner may change that session (S3).
var Messages = table.Declare(&table.Table[wire.Message]{
	ID: 50, Name: "messages", Code: table.Message[wire.Message], Charge: MessageCharge,
	Key:  func(k table.Key, m *wire.Message) table.Key { return k.Text(InboxOf(m)).Uint(m.GetId()) },
	Sums: []*table.Sum[wire.Message]{waiting.ofSender, waiting.ofInbox, waiting.all, waitingOfUser, usageOfSender},
})

var (
	waiting       = newQueueSums(51)
	waitingOfUser = &table.Sum[wire.Message]{ID: 190, Term: func(k table.Key, m *wire.Message) (table.Key, table.Counts) {
		if len(m.GetUser()) == 0 || m.GetFailure() != wire.Code_OK {
			return nil, table.Counts{}
		}
		return userQueueKey(k, m), queueCounts(m)
	}}
)

func userQueueKey(k table.Key, m *wire.Message) table.Key {
	return append(k.Text(m.GetTo()), m.GetUser()...)
}

// InboxOf returns the session that a message waits for: its receiver or, after a failure, its sender.
func InboxOf(m *wire.Message) string {
	if m.GetFailure() != wire.Code_OK {
		return m.GetFrom()
	}
	return m.GetTo()
}

// OriginOf returns the session from which a message comes: its sender or, after a failure, its receiver.
func OriginOf(m *wire.Message) string {
	if m.GetFailure() != wire.Code_OK {
		return m.GetTo()
	}
	return m.GetFrom()
}

// messageOverheadBytes is what each message counts against the disk budget in addition to its payload. It covers the
// ids, the method and the trace context, and pays in advance for the text of a failure, so that returning a failed
// message is never refused for lack of space (S9).
const messageOverheadBytes = 1024

// MessageCharge returns the bytes that a message counts against the disk budget.
func MessageCharge(m *wire.Message) int { return len(m.GetPayload()) + messageOverheadBytes }

// MessageSize returns what one message counts against the limits of a queue: a count of 1, and the bytes of its
// payload.
func MessageSize(m *wire.Message) Size { return Size{1, len(m.GetPayload())} }

// queueSums holds the running totals over a table of messages from which the limits on queues are checked.
type queueSums struct {
	ofSender *table.Sum[wire.Message] // count and bytes by receiver and sender, without failed messages
	ofInbox  *table.Sum[wire.Message] // count and bytes by InboxOf, separately for failed messages
	all      *table.Sum[wire.Message] // count and MessageCharge of all messages
}

// newQueueSums declares the three sums of a table of messages. They take the ids firstID to firstID+2.
func newQueueSums(firstID byte) queueSums {
	return queueSums{
		ofSender: &table.Sum[wire.Message]{ID: firstID, Term: func(k table.Key, m *wire.Message) (table.Key, table.Counts) {
			if m.GetFailure() != wire.Code_OK {
				return nil, table.Counts{}
			}
			return k.Text(m.GetTo()).Tail(m.GetFrom()), queueCounts(m)
		}},
		ofInbox: &table.Sum[wire.Message]{ID: firstID + 1, Term: func(k table.Key, m *wire.Message) (table.Key, table.Counts) {
			return k.Text(InboxOf(m)).Uint(uint64(one(m.GetFailure() != wire.Code_OK))), queueCounts(m)
		}},
		all: &table.Sum[wire.Message]{ID: firstID + 2, Term: func(k table.Key, m *wire.Message) (table.Key, table.Counts) {
			return k, table.Counts{1, int64(MessageCharge(m))}
		}},
	}
}

func queueCounts(m *wire.Message) table.Counts { return table.Counts{1, int64(len(m.GetPayload()))} }

func queueSize(n table.Counts) Size { return Size{int(n[0]), int(n[1])} }

// Queues holds the count and the bytes of the messages that wait for one receiving session: OfSender those from one
// particular sender, and OfAll those from all senders. Failed messages that are returning to their sender do not count.
type Queues struct{ OfSender, OfAll Size }

// Plus returns the sum of q and other.
func (q Queues) Plus(other Queues) Queues {
	return Queues{q.OfSender.Plus(other.OfSender), q.OfAll.Plus(other.OfAll)}
}

// HasCapacity reports whether the sender may add messages with the given count and bytes, without exceeding the limit for
// one sender or the limit for the receiver's inbox.
func (q Queues) HasCapacity(added Size) bool {
	return !q.OfSender.Plus(added).Exceeds(wire.SendsMax, wire.SendBytesMax) &&
		!q.OfAll.Plus(added).Exceeds(wire.InboxMax, wire.InboxBytesMax)
}

func (q queueSums) read(r *Reader, from, to string) Queues {
	return Queues{
		queueSize(q.ofSender.Get(r, table.NewKey().Text(to).Tail(from))),
		queueSize(q.ofInbox.Get(r, table.NewKey().Text(to).Uint(0))),
	}
}

// WaitingQueues returns the count and the bytes of the messages in the inbox of the session named by to: those that the
// session named by from has sent, and those of all senders.
func (r *Reader) WaitingQueues(from, to string) Queues { return waiting.read(r, from, to) }

// ReturnedMessages returns the size of a session's own messages that have failed, and wait in its inbox.
func (r *Reader) ReturnedMessages(session string) Size {
	return queueSize(waiting.ofInbox.Get(r, table.NewKey().Text(session).Uint(1)))
}

// FitsUserShare reports whether messages of the given size may be added for the receiver and the user of m. The second half of
// an inbox is kept for users who have few messages in it, so that one user's failing messages cannot fill it (P9).
func (r *Reader) FitsUserShare(m *wire.Message, added Size) bool {
	const few, fewBytes = 16, 64 << 10
	if len(m.GetUser()) == 0 || !r.WaitingQueues("", m.GetTo()).OfAll.Plus(added).Exceeds(wire.InboxMax/2, wire.InboxBytesMax/2) {
		return true
	}
	return !queueSize(waitingOfUser.Get(r, userQueueKey(table.NewKey(), m))).Exceeds(few, fewBytes)
}

// InboxMessage returns the message with an id in a session's inbox, or nil.
func (r *Reader) InboxMessage(session string, id uint64) *wire.Message {
	return Messages.Get(r, table.NewKey().Text(session).Uint(id))
}

// Inbox returns up to limit messages that wait for a session and whose ids are greater than after, in the order of
// delivery. A negative limit means no limit.
func (r *Reader) Inbox(session string, after uint64, limit int) (list []*wire.Message) {
	if limit == 0 {
		return nil
	}
	for m := range Messages.Scan(r, table.Range{Prefix: table.NewKey().Text(session), From: table.NewKey().Uint(after + 1)}) {
		if list = append(list, m); len(list) == limit {
			break
		}
	}
	return list
}

// HasMessages reports whether the session belongs to o and a message waits for it.
func (r *Reader) HasMessages(o *wire.Owner, session string) bool {
	for range waiting.ofInbox.Scan(r, table.Range{Prefix: table.NewKey().Text(session)}) {
		return r.ownsSession(OwnerOf(o), session)
	}
	return false
}

// SessionsWithMessages returns the sorted ids of an owner's sessions for which HasReadyMessages is true.
func (r *Reader) SessionsWithMessages(o *wire.Owner) (ids []string) {
	for key := range waiting.ofInbox.Scan(r, table.Range{}) {
		if id, _ := key.CutText(); r.ownsSession(OwnerOf(o), id) && r.HasReadyMessages(id) {
			ids = append(ids, id)
		}
	}
	return slices.Compact(ids)
}

// HasReadyMessages reports whether a session has a message that no retry timer holds back. The session must exist.
func (r *Reader) HasReadyMessages(session string) bool {
	s := r.peekHeader(session)
	if s.IsExpiring {
		return s.timers == s.parked // it can have no other timer than the retry timer of its hook
	}
	for key := range waiting.ofSender.Scan(r, table.Range{Prefix: table.NewKey().Text(session)}) {
		if r.Timer(s, wire.RetryTimer(wire.RetryOfMessage, string(key))) == nil {
			return true
		}
	}
	return r.ReturnedMessages(session).Count > 0 && r.Timer(s, wire.RetryTimer(wire.RetryOfReturn, "")) == nil
}

// WaitingMessages returns the number of messages in all inboxes.
func (r *Reader) WaitingMessages() int { return int(waiting.all.Get(r, nil)[0]) }
