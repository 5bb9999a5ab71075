package state

import (
	"iter"
	"math"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

const (
	// PushLifeUS is how long a push that no client needs is kept, in the time of entries.
	PushLifeUS = uint64(wire.PastPushLife / time.Microsecond)
	// pushSweepMax bounds the pushes that one entry removes, beyond those that make room for its own (S6).
	pushSweepMax = 4096
	noLimit      = math.MaxInt
)

// PushLog describes the pushes that a session keeps. They are consecutive, and end with its last push (I3).
//
// The outbox is the end of the log: the pushes that an attached client has yet to acknowledge or, while none is
// attached, that the next client gets. Once a session has had a client, its outbox is held: it is charged to the
// session, and does not expire. All other pushes are its history, from which listeners and event streams resume. They
// are not charged, and give way to newer pushes of any session, so they never cause a refusal.
type PushLog struct {
	Last   uint64 // seq of the last push, or 0
	Outbox Size
	Held   bool // a client other than a guest has attached to the session

	all      Size   // of the whole log
	oldestUS uint64 // when its first push expires
	// shiftUS converts the times in the rows to this cell's time of entries. It wraps around.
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
	untilUS uint64 // see PushLog.shiftUS
	payload []byte
	to      string // see wire.Push.Recipient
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

// PushSize returns the size of one push.
func PushSize(payload []byte, recipient string) Size { return Size{1, len(payload) + len(recipient)} }

// OutboxFirst returns the seq of the first push in the outbox, or of the next push if the outbox is empty.
func (l *PushLog) OutboxFirst() uint64 { return l.Last + 1 - uint64(l.Outbox.Count) }

// Charge returns the bytes that an outbox of the given size counts against the byte budget.
func (l *PushLog) Charge(outbox Size) int { return int(one(l.Held)) * outbox.Charge() }

// history returns the size of the pushes that are not held.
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
	return pushes.In(&l.rows).Scan(r, table.Range{From: table.NewKey().Uint(seq + 1)})
}

// read returns the first pushes with a seq above after. It stops once payloads and overhead reach maxBytes.
func (l *PushLog) read(r table.Readable, after uint64, maxBytes int) (list []*wire.Push) {
	for p := range l.after(r, after) {
		list = append(list, &wire.Push{Seq: p.seq, Payload: p.payload, Recipient: p.to})
		if maxBytes -= p.size().size(wire.PastPushOverheadBytes); maxBytes <= 0 {
			break
		}
	}
	return list
}

// removeOldest removes the first push, which is not held.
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

// rebase converts the times of the log's pushes, without changing their rows.
func (l *PushLog) rebase(shift table.Shift) {
	if l.all.Count > 0 {
		converted := shift.Apply(table.EntryTime, l.oldestUS)
		l.oldestUS, l.shiftUS = converted, l.shiftUS+converted-l.oldestUS
	}
}

// TrimmedOutbox returns the size that a session's outbox has without its first pushes. drop is called with the seq of
// each push and the size of the outbox that begins with it, until it returns false.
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

// TrimOutbox reduces a session's outbox to a size that TrimmedOutbox has returned.
func (tx *Tx) TrimOutbox(s *Session, to Size) {
	tx.pushedBytes += s.Pushes.Outbox.Minus(to).size(wire.PastPushOverheadBytes)
	s.Pushes.Outbox = to
}

// Push appends a push to a session's log and outbox. It drops the oldest pushes beyond the limits of one session's history.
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

// lastPushes is the log of a session that has ended, which its listeners may not have read to the end.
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

// keepLastPushes takes the log from a session that ends.
func (tx *Tx) keepLastPushes(s *Session) {
	if s.Pushes.all.Count == 0 {
		return
	}
	tx.TrimOutbox(s, Size{})
	// A recovered cell may serve a session again that has ended here before.
	if old := lastPushesTable.In(nil).Put(tx, &lastPushes{s.FirstEpoch, s.Pushes}); old != nil {
		old.log.rows.Drop(tx)
	}
	s.Pushes = PushLog{}
}

// sweepPushes ends an entry. It removes the oldest pushes of all histories, as far as they have expired or exceed the
// overall limit.
func (tx *Tx) sweepPushes() {
	limit := tx.cluster.GetByteBudget() / wire.PushHistoryDivisor
	for room := pushSweepMax + tx.pushedBytes/wire.PastPushOverheadBytes; room > 0; {
		bytes := tx.PushHistoryBytes()
		if bytes == 0 {
			return
		}
		live, hasLive := sessionsByOldestPush.First(tx, table.Range{})
		oldest, ended := lastPushesByOldest.First(tx, table.Range{})
		if ended = ended && (!hasLive || string(oldest) < string(live)); !ended {
			oldest = live
		}
		untilUS, key := oldest.CutUint()
		if untilUS >= tx.EntryTimeUS() && bytes <= limit {
			return
		}
		sweep := func(l *PushLog) {
			for more := true; more; room-- {
				l.removeOldest(tx)
				more = room > 1 && l.history().Count > 0 && l.oldestUS < tx.EntryTimeUS()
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

// PushHistoryBytes returns the size of all sessions' histories.
func (r *Reader) PushHistoryBytes() uint64 {
	return uint64(historyOfSessions.Get(r, nil)[0] + historyOfEnded.Get(r, nil)[0])
}

// PushesAfter returns the first pushes with a seq above after that a session keeps. Their seqs are consecutive, but
// earlier pushes may be lost. It stops once payloads and overhead reach maxBytes, and returns at least one push if there
// is any. next is the seq that the session's next push will have, or 0 if the session does not exist. If there are no
// pushes although after+1 is below next, all pushes between them are lost.
func (r *Reader) PushesAfter(session string, after uint64, maxBytes int) (list []*wire.Push, next uint64) {
	s := r.Header(session)
	if s == nil {
		return nil, 0
	}
	return s.Pushes.read(r, after, maxBytes), s.Pushes.Last + 1
}

// PastPushes is PushesAfter for the session with a first epoch that has ended.
func (r *Reader) PastPushes(firstEpoch, after uint64, maxBytes int) []*wire.Push {
	p := lastPushesTable.Get(r, table.NewKey().Uint(firstEpoch))
	if p == nil {
		return nil
	}
	return p.log.read(r, after, maxBytes)
}
