package table

import "math"

// sweepMax is the most expired rows that one log entry removes from one table. It is twice the maximum number of
// commands in an entry, so that rows can be removed faster than they are added.
const sweepMax = 8192

// Clock selects the time by which rows expire: log time with or without the jumps that make up for outages.
type Clock int

const (
	// LogTime is log time. After an outage of the cluster it jumps ahead by the time that was missed.
	LogTime Clock = iota
	// EntryTime is log time without its jumps: it stands still while the cluster is down.
	EntryTime
)

// Times holds the time of each Clock, in microseconds.
type Times [2]uint64

// Expiry declares when the rows of a table are removed.
type Expiry[V any] struct {
	Clock Clock
	// At returns a pointer to the row's field that holds its expiry time, in microseconds of Clock. A row whose time is
	// 0 does not expire.
	At func(v *V) *uint64
	// GraceUS is how many microseconds the row stays after the time that At returns.
	GraceUS uint64
	// Prompt makes the rows expire on time in an idle cluster: NextExpiry reports them, and the leader then commits a
	// log entry when a row is due. Without Prompt, an expired row stays until the next entry.
	Prompt bool
	// Removed, if set, is called for each expired row after Sweep has deleted it. w is the Writable that was passed to
	// Sweep. A row of a Space is valid only until the next change of any row.
	Removed func(w Writable, v *V)
}

// expiry is an Expiry without its type parameter.
type expiry struct {
	clock   Clock
	at      func(v any) *uint64
	graceUS uint64
	prompt  bool
	removed func(w Writable, v any)
}

// end returns the time at which Sweep removes the row, which is its expiry time plus GraceUS. It returns 0 if the row
// does not expire.
func (e *expiry) end(v any) uint64 {
	at := *e.at(v)
	if at == 0 {
		return 0
	}
	return saturatingAdd(at, e.graceUS)
}

func saturatingAdd(a, b uint64) uint64 { return a + min(b, math.MaxUint64-a) }

// expiryKey appends to k the engine key of the row's entry in the expiry index. It returns nil if the row does not
// expire.
func (p rows) expiryKey(k, rowKey Key, v any) Key {
	at := p.t.expiry.end(v)
	if at == 0 {
		return nil
	}
	// Rows with the same time expire in the same order on all replicas, because all number their spaces alike.
	k = append(k, expiryID, p.t.id).Uint(at)
	if p.space != nil {
		k = k.Uint(p.space.id)
	}
	return append(k, rowKey...)
}

// Sweep removes the rows that have expired by now, at most sweepMax from each table. For a row that lies in a Space, it
// calls spaceOf with the name of the space's holder, such as a session id. The removal changes the Space that spaceOf
// returns, so the caller must afterwards store the row that contains that Space.
func Sweep(w Writable, now Times, spaceOf func(holder string) *Space) {
	for _, t := range tables {
		t.sweep(w, now, spaceOf)
	}
}

func (t *schema) sweep(w Writable, now Times, spaceOf func(holder string) *Space) {
	tx, e := w.writer(), t.expiry
	if e == nil || now[e.clock] < tx.nextExpiry[t.id] {
		return
	}
	type entry struct {
		key    Key
		holder string
	}
	var due []entry
	tx.nextExpiry[t.id] = math.MaxUint64
	Range{}.scan(tx.engine, Key{expiryID, t.id}, func(rest Key, holder []byte) bool {
		at, key := rest.CutUint()
		if at > now[e.clock] || len(due) == sweepMax {
			tx.nextExpiry[t.id] = at
			return false
		}
		due = append(due, entry{key, string(holder)})
		return true
	})
	for _, d := range due {
		p := rows{t: t}
		if t.inSpace {
			_, d.key = d.key.CutUint()
			p.space = spaceOf(d.holder)
		}
		if v := p.change(tx, d.key, nil, nil, true); v != nil && e.removed != nil {
			e.removed(w, v)
		}
	}
}

// NextExpiry returns the earliest log time at which a row expires, among the tables declared with Expiry.Prompt. ok is
// false if there is no such row. jumpedUS is the total of all jumps of log time, and converts times of EntryTime to log
// time.
func NextExpiry(r Readable, jumpedUS uint64) (us uint64, ok bool) {
	for _, t := range tables {
		if t.expiry == nil || !t.expiry.prompt {
			continue
		}
		Range{}.scan(r.reader().src, Key{expiryID, t.id}, func(rest Key, _ []byte) bool {
			at, _ := rest.CutUint()
			if t.expiry.clock == EntryTime {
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

// Shift converts the times in a row from the log of one cell to the log of another, when the row is imported. Each cell
// has its own log time. From holds the source's times at the export, and To the target's times at the import. The two
// are treated as the same moment, although the import is later. So a converted deadline may be late, but is never
// early.
type Shift struct {
	From, To Times
	// Position is the log position of the importing command. Positions in the source's log mean nothing in the
	// target's, so imported rows get this position instead.
	Position uint64
}

// Apply converts a time in microseconds from the source's log to the target's. The time 0 means "not set", and stays 0.
// Any other time becomes at least 1.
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

// shift converts the times and log positions in a row that was imported from another cell to those of this cell's log.
func (t *schema) shift(v any, s Shift) {
	if e := t.expiry; e != nil {
		*e.at(v) = s.Apply(e.clock, *e.at(v))
	}
	if t.rebase != nil {
		t.rebase(v, s)
	}
}
