package state

import (
	"iter"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// DeadLetters holds the messages that have had no effect, and that their senders could not take back, ordered by cause. They
// stay in their cell until an operator sends them again or discards them.
var DeadLetters = table.Declare(&table.Table[wire.Message]{
	ID: 191, Name: "dead letters", Code: table.Message[wire.Message], Charge: MessageCharge,
	Key:  func(k table.Key, m *wire.Message) table.Key { return k.Uint(m.GetCause()) },
	Sums: []*table.Sum[wire.Message]{allDeadLetters, deadLettersOfUser},
})

var (
	allDeadLetters = &table.Sum[wire.Message]{ID: 192, Term: func(k table.Key, m *wire.Message) (table.Key, table.Counts) {
		return k, table.Counts{1, int64(MessageCharge(m))}
	}}
	deadLettersOfUser = &table.Sum[wire.Message]{ID: 193, Term: func(k table.Key, m *wire.Message) (table.Key, table.Counts) {
		return append(k, m.GetUser()...), queueCounts(m)
	}}
)

// MayKeepDeadLetter reports whether there is space for m. Dead letters get a sixteenth of the disk budget. No user can delete
// her own, so they have a limit for each user in place of her quota (P9).
func (r *Reader) MayKeepDeadLetter(m *wire.Message) bool {
	if uint64(allDeadLetters.Get(r, nil)[1]) > r.Cluster().GetDiskBudget()/16 {
		return false
	}
	ofUser := queueSize(deadLettersOfUser.Get(r, m.GetUser()))
	return len(m.GetUser()) == 0 || !ofUser.Exceeds(wire.SendsMax, wire.SendBytesMax)
}

// CountDeadLetters returns the number of rows in DeadLetters.
func (r *Reader) CountDeadLetters() int { return int(allDeadLetters.Get(r, nil)[0]) }

// DeadLetter returns the dead letter with a cause, or nil.
func (r *Reader) DeadLetter(cause uint64) *wire.Message {
	return DeadLetters.Get(r, table.NewKey().Uint(cause))
}

// DeadLettersAfter iterates over the dead letters with a greater cause.
func (r *Reader) DeadLettersAfter(cause uint64) iter.Seq[*wire.Message] {
	return DeadLetters.Scan(r, table.Range{From: table.NewKey().Uint(cause).Next()})
}

// HasDeadLetters reports whether the removal of this cell would lose dead letters.
func (c Cells) HasDeadLetters() bool { return c.r.CountDeadLetters() > 0 }
