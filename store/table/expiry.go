package table

import "math"

// sweepMax bounds the rows of one table that an entry removes. It is twice the commands of an entry, so that a sweep
// catches up.
const sweepMax = 8192

// Clock names one of the two times of the log.
type Clock int

const (
	// LogTime jumps ahead after an outage.
	LogTime Clock = iota
	// EntryTime is log time without its jumps: it stands still while the cluster is down.
	EntryTime
)

// Times holds the time of each Clock, in microseconds.
type Times [2]uint64

// Expiry declares when the rows of a table are removed.
type Expiry[V any] struct {
	Clock Clock
	// At returns the field that holds the row's time, in microseconds. A row whose time is 0 does not expire.
	At func(v *V) *uint64
	// GraceUS is how long the row stays after that time.
	GraceUS uint64
	// Prompt is set if NextExpiry reports the rows, so that the leader commits an entry when one is due. Other rows
	// wait for the next entry.
	Prompt bool
	// Removed, if set, is called after the removal of each row, with the argument of Sweep and the result of Rows.Delete.
	Removed func(w Writable, v *V)
}

type expiryRule struct {
	clock  Clock
	prompt bool
}

// end returns the time at which v is removed, or 0.
func (e *Expiry[V]) end(v *V) uint64 {
	if *e.At(v) == 0 {
		return 0
	}
	return saturatingAdd(*e.At(v), e.GraceUS)
}

func saturatingAdd(a, b uint64) uint64 { return a + min(b, math.MaxUint64-a) }

// expiryKey appends to k the key of v in the expiry index. It returns nil if there is none.
func (p Rows[V]) expiryKey(k, rowKey Key, v *V) Key {
	at := p.t.Expiry.end(v)
	if at == 0 {
		return nil
	}
	// Rows with the same time expire in the same order on all replicas, because all number their spaces alike.
	k = append(k, expiryID, p.t.ID).Uint(at)
	if p.space != nil {
		k = k.Uint(p.space.id)
	}
	return append(k, rowKey...)
}

// Sweep removes a bounded number of expired rows from each table. spaceOf returns the space of a holder, in a row
// that the caller will put.
func Sweep(w Writable, now Times, spaceOf func(holder string) *Space) {
	for _, t := range tables {
		t.sweep(w, now, spaceOf)
	}
}

func (t *Table[V]) sweep(w Writable, now Times, spaceOf func(holder string) *Space) {
	tx, e := w.writer(), t.Expiry
	if e == nil || now[e.Clock] < tx.nextExpiry[t.ID] {
		return
	}
	type entry struct {
		key    Key
		holder string
	}
	var due []entry
	tx.nextExpiry[t.ID] = math.MaxUint64
	Range{}.scan(tx.engine, Key{expiryID, t.ID}, func(rest Key, holder []byte) bool {
		at, key := rest.CutUint()
		if at > now[e.Clock] || len(due) == sweepMax {
			tx.nextExpiry[t.ID] = at
			return false
		}
		due = append(due, entry{key, string(holder)})
		return true
	})
	for _, d := range due {
		rows := Rows[V]{t: t}
		if t.InSpace {
			_, d.key = d.key.CutUint()
			rows.space = spaceOf(d.holder)
		}
		if v := rows.change(tx, d.key, nil, nil, true); v != nil && e.Removed != nil {
			e.Removed(w, v)
		}
	}
}

// NextExpiry returns the log time at which the first row of a Prompt table expires. jumpedUS is log time minus the
// time of entries. ok is false if there is no such row.
func NextExpiry(r Readable, jumpedUS uint64) (us uint64, ok bool) {
	for _, t := range tables {
		d := t.describe()
		if d.expiry == nil || !d.expiry.prompt {
			continue
		}
		Range{}.scan(r.reader().src, Key{expiryID, d.id}, func(rest Key, _ []byte) bool {
			at, _ := rest.CutUint()
			if d.expiry.clock == EntryTime {
				at = saturatingAdd(at, jumpedUS)
			}
			if !ok || at < us {
				us, ok = at, true
			}
			return false
		})
	}
	return us, ok
}

// Shift converts the times of one cell's log to another's. From and To are taken to be the same moment, although To
// is later. So a converted time may be late, but is never early.
type Shift struct {
	From, To Times
	// Position is the position of the importing command, which replaces the positions of the other log.
	Position uint64
}

// Apply converts a time. It keeps 0, which stands for none, and returns 0 for no other time.
func (s Shift) Apply(clock Clock, us uint64) uint64 {
	from, to := s.From[clock], s.To[clock]
	switch {
	case us == 0:
		return 0
	case us >= from:
		return max(saturatingAdd(to, us-from), 1)
	}
	return max(to-min(to, from-us), 1)
}

// rebase converts a row that has come from another cell.
func (t *Table[V]) rebase(v *V, s Shift) {
	if e := t.Expiry; e != nil {
		*e.At(v) = s.Apply(e.Clock, *e.At(v))
	}
	if t.Rebase != nil {
		t.Rebase(v, s)
	}
}
