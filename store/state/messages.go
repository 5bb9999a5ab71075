package state

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Messages holds the messages that wait for a session, by inbox and id. The sender's Write adds a message, and the
// receiver's Write removes it, so a message takes effect once without any record of past deliveries (M1). It outlives
// its sender, and never changes a session behind its owner's back (S3).
var Messages = table.Declare(&table.Table[wire.Message]{
	ID: 50, Name: "messages", Code: table.Message[wire.Message], Charge: MessageCharge,
	Key:  func(k table.Key, m *wire.Message) table.Key { return k.Text(InboxOf(m)).Uint(m.GetId()) },
	Sums: []*table.Sum[wire.Message]{waiting.ofSender, waiting.ofInbox, waiting.all},
})

var waiting = newQueueSums(51)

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

// messageOverheadBytes prepays a message's ids, method, traceparent and failure text, so that a failure is never
// refused for lack of space (S9).
const messageOverheadBytes = 1024

// MessageCharge returns the bytes that a message counts against the byte budget.
func MessageCharge(m *wire.Message) int { return len(m.GetPayload()) + messageOverheadBytes }

// MessageSize returns the size of one message in a queue.
func MessageSize(m *wire.Message) Size { return Size{1, len(m.GetPayload())} }

// queueSums holds the sizes of the bounded queues of a table of messages.
type queueSums struct {
	ofSender *table.Sum[wire.Message] // by inbox and sender, without returned messages
	ofInbox  *table.Sum[wire.Message] // by inbox, and by whether they have returned
	all      *table.Sum[wire.Message] // count and charge
}

// newQueueSums declares the sums with three ids from firstID on.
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

// Queues holds the sizes of the messages for one receiver, without returned messages.
type Queues struct{ OfSender, OfAll Size }

// Plus adds the sizes of other.
func (q Queues) Plus(other Queues) Queues {
	return Queues{q.OfSender.Plus(other.OfSender), q.OfAll.Plus(other.OfAll)}
}

// HasRoom reports whether the sender may add messages of a size.
func (q Queues) HasRoom(added Size) bool {
	return !q.OfSender.Plus(added).Exceeds(wire.SendsMax, wire.SendBytesMax) &&
		!q.OfAll.Plus(added).Exceeds(wire.InboxMax, wire.InboxBytesMax)
}

func (q queueSums) read(r *Reader, from, to string) Queues {
	return Queues{
		queueSize(q.ofSender.Get(r, table.NewKey().Text(to).Tail(from))),
		queueSize(q.ofInbox.Get(r, table.NewKey().Text(to).Uint(0))),
	}
}

// WaitingQueues returns the sizes of the messages that wait in the inbox of to.
func (r *Reader) WaitingQueues(from, to string) Queues { return waiting.read(r, from, to) }

// ReturnedMessages returns the size of a session's own messages that have failed, and wait in its inbox.
func (r *Reader) ReturnedMessages(session string) Size {
	return queueSize(waiting.ofInbox.Get(r, table.NewKey().Text(session).Uint(1)))
}

// IsExpiryAnnounced reports whether a session only waits for its expiry hook. It then refuses clients and calls, as it
// would without the hook. The announcement is a message without a sender.
func (r *Reader) IsExpiryAnnounced(s *Session) bool {
	return s.ExpiresUS != 0 && waiting.ofSender.Get(r, table.NewKey().Text(s.ID))[0] > 0
}

// Inbox returns up to limit messages that wait for a session and have an id above after, in the order of delivery. A
// negative limit is none.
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

// SessionsWithMessages returns the sorted ids of an owner's sessions for which a message waits.
func (r *Reader) SessionsWithMessages(o *wire.Owner) (ids []string) {
	for key := range waiting.ofInbox.Scan(r, table.Range{}) {
		if id, _ := key.CutText(); r.ownsSession(OwnerOf(o), id) {
			ids = append(ids, id)
		}
	}
	return slices.Compact(ids)
}

// WaitingMessages returns the number of messages in all inboxes.
func (r *Reader) WaitingMessages() int { return int(waiting.all.Get(r, nil)[0]) }
