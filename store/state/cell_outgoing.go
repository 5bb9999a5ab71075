package state

import (
	"math"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Outgoing holds the messages whose receiver may be in another cell, until that cell has confirmed them (C9). They are
// ordered first by the receiver's slot (the hash bucket of its id), so that a scan can skip the slots of a cell that is
// down.
var Outgoing = table.Declare(&table.Table[wire.Message]{
	ID: 54, Name: "outgoing messages", Code: table.Message[wire.Message], Charge: MessageCharge,
	Key:     func(k table.Key, m *wire.Message) table.Key { return SessionKey(k, InboxOf(m)).Uint(m.GetId()) },
	Indexes: []*table.Index[wire.Message]{outgoingByOrigin},
	Sums:    []*table.Sum[wire.Message]{leaving.ofSender, leaving.ofInbox, leaving.all, outgoingOfOrigin, outgoingOfSlot, usageOfSender},
})

var (
	leaving          = newQueueSums(55)
	outgoingByOrigin = &table.Index[wire.Message]{ID: 58, Key: func(k table.Key, m *wire.Message) table.Key {
		return k.Text(OriginOf(m)).Uint(m.GetId()).Tail(InboxOf(m))
	}}
	outgoingOfOrigin = &table.Sum[wire.Message]{ID: 59, Term: func(k table.Key, m *wire.Message) (table.Key, table.Counts) {
		return k.Tail(OriginOf(m)), queueCounts(m)
	}}
	outgoingOfSlot = &table.Sum[wire.Message]{ID: 60, Term: func(k table.Key, m *wire.Message) (table.Key, table.Counts) {
		return k.Uint(uint64(wire.SlotOf(InboxOf(m)))), table.Counts{int64(MessageCharge(m))}
	}}
)

// Outgoing returns the outgoing message that ref names, or nil.
func (c Cells) Outgoing(ref *wire.MessageRef) *wire.Message {
	return Outgoing.Get(c.r, SessionKey(table.NewKey(), ref.GetInbox()).Uint(ref.GetId()))
}

// SentBy returns the messages from a session that still wait to leave this cell, in the order of their ids.
func (c Cells) SentBy(session string) (list []*wire.Message) {
	for key := range outgoingByOrigin.Scan(c.r, table.Range{Prefix: table.NewKey().Text(session)}) {
		id, inbox := key.CutUint()
		list = append(list, c.Outgoing(&wire.MessageRef{Inbox: string(inbox), Id: id}))
	}
	return list
}

// OutgoingQueues returns the count and the bytes of the messages that wait to leave this cell for the session named by
// to: those that the session named by from has sent, and those of all senders.
func (c Cells) OutgoingQueues(from, to string) Queues {
	if !c.Enabled() {
		return Queues{}
	}
	return leaving.read(c.r, from, to)
}

// UnsentMessages returns the count and the bytes of the messages from a session that still wait to leave this cell.
func (c Cells) UnsentMessages(session string) Size {
	return queueSize(outgoingOfOrigin.Get(c.r, table.Key(session)))
}

// OutgoingMessages returns the number of messages that wait to leave this cell.
func (c Cells) OutgoingMessages() int { return int(leaving.all.Get(c.r, nil)[0]) }

// OutgoingBytes returns the bytes that the messages waiting to leave this cell count against the disk budget.
func (c Cells) OutgoingBytes() uint64 { return uint64(leaving.all.Get(c.r, nil)[1]) }

// Backlogs returns, by the id of the destination cell, the bytes of the messages that wait to leave this cell.
func (c Cells) Backlogs() map[uint32]uint64 {
	backlogs := map[uint32]uint64{}
	for key, n := range outgoingOfSlot.Scan(c.r, table.Range{}) {
		slot, _ := key.CutUint()
		backlogs[c.HomeOf(uint32(slot))] += uint64(n[0])
	}
	return backlogs
}

// OutgoingInboxes calls visit with the id of each session for which messages wait to leave this cell, until visit
// returns false. It omits a session while an earlier batch with a message for it is unconfirmed, and omits the sessions
// of each slot for which skip returns true. The scan is ordered by slot and id. It resumes behind the session given in
// after, or starts at the beginning if that argument is empty.
func (c Cells) OutgoingInboxes(after string, skip func(slot uint32) bool, visit func(inbox string) bool) {
	var from table.Key
	if after != "" {
		from = SessionKey(nil, after).Uint(math.MaxUint64)
	}
	for {
		inbox := ""
		for m := range Outgoing.Scan(c.r, table.Range{From: from}) {
			inbox = InboxOf(m)
			break
		}
		switch slot := wire.SlotOf(inbox); {
		case inbox == "":
			return
		case skip(slot):
			from = table.NewKey().Uint(uint64(slot) + 1)
		case c.HasBoundMessages(inbox) || visit(inbox):
			from = SessionKey(nil, inbox).Uint(math.MaxUint64)
		default:
			return
		}
	}
}

// PendingBatch returns the command that delivers the unconfirmed batch of messages to the given cell, or nil if there
// is no such batch.
func (c Cells) PendingBatch(cell uint32) *wire.DeliverMessages {
	link := c.Link(cell)
	if len(link.GetBatch()) == 0 {
		return nil
	}
	d := &wire.DeliverMessages{Source: c.ID(), Number: link.GetSent(), SourceVersion: link.GetSentVersion()}
	for _, ref := range link.GetBatch() {
		d.Messages = append(d.Messages, c.Outgoing(ref))
	}
	return d
}
