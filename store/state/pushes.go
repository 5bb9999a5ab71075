package state

import (
	"iter"
	"math"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

const (
	// PushLifeUS is how long a push is kept for listeners that resume, in microseconds of EntryTimeUS. A push that a
	// client has yet to acknowledge is kept longer.
	PushLifeUS = uint64(wire.PastPushLife / time.Microsecond)
	// pushSweepMax is the most old pushes that one log entry deletes (S6). An entry that adds pushes may delete more,
	// in proportion to their size, so that deleting keeps up.
	pushSweepMax = 4096
	noLimit      = math.MaxInt
)

// PushLog describes the pushes that a session keeps. They have consecutive seqs, and end with the session's last push
// (I3).
//
// The newest of them form the outbox: the pushes that an attached client has yet to acknowledge or, while no client is
// attached, that the next client will get. Once a session has had a client, its outbox is "held": it counts against the
// session's budget, and does not expire.
//
// All pushes that are not held are the session's history, from which listeners and event streams resume. The history
// counts against no budget. It has its own limit, at which the oldest pushes of any session are deleted, so it never
// causes a refusal.
type PushLog struct {
	Last   uint64 // seq of the last push, or 0
	Outbox Size
	Held   bool // a client other than a guest has attached to the session

	all      Size   // the count and the bytes of all kept pushes
	oldestUS uint64 // the EntryTimeUS at which the oldest kept push expires
	// shiftUS is added to push.untilUS to get a value of this cell's EntryTimeUS. When the session moves to another
	// cell, only this offset changes, so the pushes need not be rewritten. The addition may wrap around.
	shiftUS uint64
	rows    table.Space
}

func (l *PushLog) code(c *table.Coder) {
	c.Bool(&l.Held)
	c.Uint(&l.Last)
	l.Outbox.code(c)
	l.all.code(c)
	c.Uint(&l.oldestUS)
	c.Uint(&l.shiftUS)
	l.rows.Code(c, "")
}

func (l *PushLog) isValid() bool {
	return l.Outbox.Count <= l.all.Count && uint64(l.all.Count) <= l.Last
}

// push is a row of a PushLog.
type push struct {
	seq     uint64
	untilUS uint64 // when the push expires; add PushLog.shiftUS to get a value of EntryTimeUS
	payload []byte
	to      string // the recipient; see wire.Push.Recipient
}

func (p *push) size() Size { return PushSize(p.payload, p.to) }

var pushes = table.Declare(&table.Table[push]{
	ID: 27, Name: "pushes", InSpace: true,
	Key: func(k table.Key, p *push) table.Key { return k.Uint(p.seq) },
	Code: func(p *push, c *table.Coder) {
		if key, ok := c.Decoding(); ok {
			p.seq, _ = key.CutUint()
		}
		c.Uint(&p.untilUS)
		c.Bytes(&p.payload)
		c.String(&p.to)
	},
})

// PushSize returns what one push counts against the limits on pushes: a count of 1, and the bytes of its payload and
// recipient.
func PushSize(payload []byte, recipient string) Size { return Size{1, len(payload) + len(recipient)} }

// OutboxFirst returns the seq of the first push in the outbox, or of the next push if the outbox is empty.
func (l *PushLog) OutboxFirst() uint64 { return l.Last + 1 - uint64(l.Outbox.Count) }

// Charge returns the bytes that the session's unacknowledged pushes would count against the disk budget if they had the
// given size. It is 0 unless l.Held is set.
func (l *PushLog) Charge(outbox Size) int { return int(one(l.Held)) * outbox.Charge() }

// history returns the size of the pushes that may be deleted, because no client waits for them: all but the outbox if
// l.Held is set, and otherwise all.
func (l *PushLog) history() Size {
	if l.Held {
		return l.all.Minus(l.Outbox)
	}
	return l.all
}

// after returns the pushes with a seq above seq.
func (l *PushLog) after(r table.Readable, seq uint64) iter.Seq[*push] {
	if seq >= l.Last || l.all.Count == 0 {
		return func(func(*push) bool) {}
	}
	seq = max(seq, l.Last-uint64(l.all.Count)) // on disk, a scan from an earlier seq would step over each deleted push
	return pushes.In(&l.rows).Scan(r, table.Range{From: table.NewKey().Uint(seq + 1)})
}

// read returns the oldest kept pushes whose seq is greater than after. It stops once their payloads and overhead have
// reached maxBytes.
func (l *PushLog) read(r table.Readable, after uint64, maxBytes int) (list []*wire.Push) {
	for p := range l.after(r, after) {
		list = append(list, &wire.Push{Seq: p.seq, Payload: p.payload, Recipient: p.to})
		if maxBytes -= p.size().size(wire.PastPushOverheadBytes); maxBytes <= 0 {
			break
		}
	}
	return list
}

// removeOldest deletes the oldest kept push. The caller must make sure that no client waits for it: l.history must not
// be empty.
func (l *PushLog) removeOldest(tx *Tx) {
	size := pushes.In(&l.rows).Delete(tx, &push{seq: l.Last + 1 - uint64(l.all.Count)}).size()
	if l.all = l.all.Minus(size); l.Outbox.Count > l.all.Count {
		l.Outbox = l.all
	}
	l.oldestUS = 0
	for p := range l.after(tx, 0) {
		l.oldestUS = p.untilUS + l.shiftUS
		break
	}
}

// rebase converts the expiry times of the pushes to this cell's time, when their session arrives from another cell. It
// adjusts l.shiftUS, and rewrites no push.
func (l *PushLog) rebase(shift table.Shift) {
	if l.all.Count > 0 {
		converted := shift.Apply(table.EntryTime, l.oldestUS)
		l.oldestUS, l.shiftUS = converted, l.shiftUS+converted-l.oldestUS
	}
}

// TrimmedOutbox computes the size that a session's outbox, its unacknowledged pushes, would have after dropping the
// oldest ones. It changes nothing. It calls the callback for each push, oldest first, with the push's seq and the size
// of the outbox from that push on. The callback returns true to drop the push, and false to keep it and all later ones.
func (r *Reader) TrimmedOutbox(s *Session, drop func(seq uint64, outbox Size) bool) Size {
	l := &s.Pushes
	outbox := l.Outbox
	if outbox.Count == 0 || !drop(l.OutboxFirst(), outbox) {
		return outbox
	}
	for p := range l.after(r, l.OutboxFirst()-1) {
		if outbox = outbox.Minus(p.size()); outbox.Count == 0 || !drop(p.seq+1, outbox) {
			break
		}
	}
	return outbox
}

// TrimOutbox drops the oldest unacknowledged pushes from a session's outbox, so that the outbox has the given size,
// which TrimmedOutbox has computed. The dropped pushes stay in the session's history, for listeners.
func (tx *Tx) TrimOutbox(s *Session, to Size) {
	tx.pushedBytes += s.Pushes.Outbox.Minus(to).size(wire.PastPushOverheadBytes)
	s.Pushes.Outbox = to
}

// Push gives a push the session's next seq, and stores it as unacknowledged. If the session then keeps more than
// wire.PastPushesMax or wire.PastPushBytesMax, Push deletes the oldest pushes that no client waits for.
func (tx *Tx) Push(s *Session, payload []byte, recipient string) {
	l, untilUS, size := &s.Pushes, tx.EntryTimeUS()+PushLifeUS, PushSize(payload, recipient)
	if l.all.Count == 0 {
		l.oldestUS, l.shiftUS = untilUS, 0
	}
	l.Last++
	pushes.In(&l.rows).PutBlind(tx, &push{l.Last, untilUS - l.shiftUS, payload, recipient}, nil)
	l.all, l.Outbox = l.all.Plus(size), l.Outbox.Plus(size)
	for l.all.Exceeds(wire.PastPushesMax, wire.PastPushBytesMax) && l.history().Count > 0 {
		l.removeOldest(tx)
	}
	tx.pushedBytes += size.size(wire.PastPushOverheadBytes)
	if len(tx.pushed) == 0 || tx.pushed[len(tx.pushed)-1] != s.ID {
		tx.pushed = append(tx.pushed, s.ID)
	}
}

// lastPushes holds the remaining pushes of a session that has ended, because its listeners may not have read them all
// yet. firstEpoch identifies the session.
type lastPushes struct {
	firstEpoch uint64
	log        PushLog
}

var lastPushesTable = table.Declare(&table.Table[lastPushes]{
	ID: 30, Name: "last pushes",
	Key: func(k table.Key, p *lastPushes) table.Key { return k.Uint(p.firstEpoch) },
	Code: func(p *lastPushes, c *table.Coder) {
		c.Uint(&p.firstEpoch)
		p.log.code(c)
	},
	Valid:   func(p *lastPushes) bool { return p.log.isValid() && p.log.history().Count > 0 },
	Spaces:  func(p *lastPushes) []*table.Space { return []*table.Space{&p.log.rows} },
	Indexes: []*table.Index[lastPushes]{lastPushesByOldest}, Sums: []*table.Sum[lastPushes]{historyOfEnded},
})

var (
	sessionsByOldestPush = &table.Index[Session]{ID: 28, Key: func(k table.Key, s *Session) table.Key {
		if s.Pushes.history().Count == 0 {
			return nil
		}
		return k.Uint(s.Pushes.oldestUS).Uint(s.FirstEpoch).Tail(s.ID)
	}}
	lastPushesByOldest = &table.Index[lastPushes]{ID: 31, Key: func(k table.Key, p *lastPushes) table.Key {
		return k.Uint(p.log.oldestUS).Uint(p.firstEpoch)
	}}
	historyOfSessions = &table.Sum[Session]{
		ID:   29,
		Term: func(k table.Key, s *Session) (table.Key, table.Counts) { return k, s.Pushes.historyBytes() },
	}
	historyOfEnded = &table.Sum[lastPushes]{
		ID:   32,
		Term: func(k table.Key, p *lastPushes) (table.Key, table.Counts) { return k, p.log.historyBytes() },
	}
)

func (l *PushLog) historyBytes() table.Counts {
	return table.Counts{int64(l.history().size(wire.PastPushOverheadBytes))}
}

// keepLastPushes moves the pushes of a session that is ending to the table of last pushes, where listeners can read
// them until they expire.
func (tx *Tx) keepLastPushes(s *Session) {
	if s.Pushes.all.Count == 0 {
		return
	}
	tx.TrimOutbox(s, Size{})
	// A row may exist already, because a recovery can bring back a session that had ended in this cell.
	if old := lastPushesTable.In(nil).Put(tx, &lastPushes{s.FirstEpoch, s.Pushes}); old != nil {
		old.log.rows.Drop(tx)
	}
	s.Pushes = PushLog{}
}

// sweepPushes deletes pushes that no client waits for, oldest first across all sessions, as long as they have expired
// or their total size exceeds its share of the disk budget. It runs at the end of each log entry, and deletes a bounded
// number.
func (tx *Tx) sweepPushes() {
	limit := tx.cluster.GetDiskBudget() / wire.PushHistoryDivisor
	for spare := pushSweepMax + tx.pushedBytes/wire.PastPushOverheadBytes; spare > 0; {
		bytes := tx.PushHistoryBytes()
		if bytes == 0 {
			return
		}
		// Find the oldest push, which belongs either to an open session or to one that has ended.
		live, hasLive := sessionsByOldestPush.First(tx, table.Range{})
		oldest, ended := lastPushesByOldest.First(tx, table.Range{})
		if ended = ended && (!hasLive || string(oldest) < string(live)); !ended {
			oldest = live
		}
		untilUS, key := oldest.CutUint()
		if untilUS >= tx.EntryTimeUS() && bytes <= limit {
			return
		}
		// Delete that push, and the following pushes of the same session that have expired.
		sweep := func(l *PushLog) {
			for more := true; more; spare-- {
				l.removeOldest(tx)
				more = spare > 1 && l.history().Count > 0 && l.oldestUS < tx.EntryTimeUS()
			}
		}
		_, id := key.CutUint()
		if !ended {
			sweep(&tx.Edit(string(id)).Pushes)
			tx.Flush()
			continue
		}
		p := lastPushesTable.Get(tx, key)
		sweep(&p.log)
		if p.log.all.Count == 0 {
			lastPushesTable.Delete(tx, p)
		} else {
			lastPushesTable.Put(tx, p)
		}
	}
}

// PushHistoryBytes returns the total size of the pushes that are kept only for listeners that resume, in all sessions,
// including ended ones.
func (r *Reader) PushHistoryBytes() uint64 {
	return uint64(historyOfSessions.Get(r, nil)[0] + historyOfEnded.Get(r, nil)[0])
}

// PushesAfter returns the oldest pushes that a session still keeps and whose seq is greater than after. Their seqs are
// consecutive, but the first may be above after+1 if earlier pushes were deleted. It stops once payloads and overhead
// have reached maxBytes, and returns at least one push if there is any.
//
// next is the seq that the session's next push will have, or 0 if the session does not exist. If the list is empty
// although after+1 is below next, all pushes in between were deleted.
func (r *Reader) PushesAfter(session string, after uint64, maxBytes int) (list []*wire.Push, next uint64) {
	s := r.Header(session)
	if s == nil {
		return nil, 0
	}
	return s.Pushes.read(r, after, maxBytes), s.Pushes.Last + 1
}

// PastPushes returns the pushes that are still kept of a session that has ended. firstEpoch, the epoch in which the
// session was opened, identifies it. The result has the oldest pushes whose seq is greater than after, up to about
// maxBytes.
func (r *Reader) PastPushes(firstEpoch, after uint64, maxBytes int) []*wire.Push {
	p := lastPushesTable.Get(r, table.NewKey().Uint(firstEpoch))
	if p == nil {
		return nil
	}
	return p.log.read(r, after, maxBytes)
}
