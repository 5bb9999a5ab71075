package state

import (
	"math"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Outgoing holds the messages whose inbox may be in another cell (C9). It is ordered by the inbox's slot first, so that
// a scan can skip the slots of a cell that is down.
var Outgoing = table.Declare(&table.Table[wire.Message]{
	ID: 54, Name: "outgoing messages", Code: table.Message[wire.Message], Charge: MessageCharge,
	Key:     func(k table.Key, m *wire.Message) table.Key { return SessionKey(k, InboxOf(m)).Uint(m.GetId()) },
	Indexes: []*table.Index[wire.Message]{outgoingByOrigin},
	Sums:    []*table.Sum[wire.Message]{leaving.ofSender, leaving.ofInbox, leaving.all, outgoingOfOrigin, outgoingOfSlot},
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

// SentBy returns the outgoing messages that come from a session, in order.
func (c Cells) SentBy(session string) (list []*wire.Message) {
	for key := range outgoingByOrigin.Scan(c.r, table.Range{Prefix: table.NewKey().Text(session)}) {
		id, inbox := key.CutUint()
		list = append(list, c.Outgoing(&wire.MessageRef{Inbox: string(inbox), Id: id}))
	}
	return list
}

// OutgoingQueues returns the sizes of the outgoing messages for to.
func (c Cells) OutgoingQueues(from, to string) Queues {
	if !c.Enabled() {
		return Queues{}
	}
	return leaving.read(c.r, from, to)
}

// UnsentMessages returns the size of the outgoing messages that come from a session.
func (c Cells) UnsentMessages(session string) Size {
	return queueSize(outgoingOfOrigin.Get(c.r, table.Key(session)))
}

// OutgoingMessages returns the number of messages that wait to leave this cell.
func (c Cells) OutgoingMessages() int { return int(leaving.all.Get(c.r, nil)[0]) }

// OutgoingBytes returns the charge of these messages.
func (c Cells) OutgoingBytes() uint64 { return uint64(leaving.all.Get(c.r, nil)[1]) }

// Backlogs divides OutgoingBytes by the cells that have the slots of the messages' inboxes.
func (c Cells) Backlogs() map[uint32]uint64 {
	backlogs := map[uint32]uint64{}
	for key, n := range outgoingOfSlot.Scan(c.r, table.Range{}) {
		slot, _ := key.CutUint()
		backlogs[c.HomeOf(uint32(slot))] += uint64(n[0])
	}
	return backlogs
}

// OutgoingInboxes calls visit for the inboxes that have outgoing messages, none of them bound. It begins after the inbox
// after, or at the first if that is empty, and skips the slots for which skip is true. It ends when visit returns false.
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

// PendingBatch returns the command that delivers the messages that are bound to a cell, or nil.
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
