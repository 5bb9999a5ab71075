package handler

import (
	"iter"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// Overlay holds the uncommitted changes of handlers that run one after the other, on top of a State. Each handler sees
// the changes that earlier handlers have kept.
type Overlay struct {
	guard *Guard
	base  State

	kept      map[string]buffered // writes of the finished handlers; nil until a second handler begins
	last      []*wire.Change      // writes of the last finished handler, which kept lacks
	own       map[string]buffered // writes of the running handler
	bytes     int                 // size of the state, including all writes
	keptBytes int                 // size of the state without the writes in own
	label     uint64              // of the state without the writes in own; see label.go

	timers  []*wire.TimerChange // of the finished handlers
	member  *wire.MemberChange
	removed *wire.TimerID // by the Write of the running handler
	closing bool
	drafts  drafts
}

type buffered struct {
	value  []byte
	delete bool
}

// NewOverlay returns an overlay without changes. label is that of base; see NewLabel.
func NewOverlay(guard *Guard, base State, label uint64) *Overlay {
	return &Overlay{guard: guard, base: base, own: map[string]buffered{}, bytes: base.Bytes(), keptBytes: base.Bytes(), label: label}
}

// Begin returns the transaction of the next handler. The previous transaction must have been kept or discarded.
func (o *Overlay) Begin(r Request) *Tx {
	if o.kept == nil && len(o.last) > 0 {
		o.kept = map[string]buffered{}
	}
	for _, c := range o.last {
		o.kept[c.Key] = buffered{c.Value, c.Delete}
	}
	o.last = nil
	return &Tx{over: o, req: r}
}

// IsClosing reports whether a handler has closed the session.
func (o *Overlay) IsClosing() bool { return o.closing }

// Label returns the label of the state with all changes that were kept.
func (o *Overlay) Label() uint64 { return o.label }

// RemoveTimer shows later handlers the session without a timer that their Write removes. They may use its bytes, unless it recurs.
func (o *Overlay) RemoveTimer(t *wire.Timer) {
	o.ChangeTimer(&wire.TimerChange{Id: t.GetId(), Cancel: true})
	o.releaseBytes(t)
	o.keptBytes, o.removed = o.bytes, t.GetId()
}

// releaseBytes lets a handler use the bytes of a timer. So a result fits if it fits instead of its stored copy.
func (o *Overlay) releaseBytes(t *wire.Timer) {
	if t.GetState().GetEveryUs() == 0 {
		o.bytes -= state.TimerBytes(t)
	}
}

// ChangeTimer shows later handlers a change that the caller adds to a Write.
func (o *Overlay) ChangeTimer(c *wire.TimerChange) { o.timers = append(o.timers, c) }

// ChangeMember is ChangeTimer for the one member whose hook runs.
func (o *Overlay) ChangeMember(c *wire.MemberChange) { o.member = c }

// Timers returns all timers, with the changes that were kept.
func (o *Overlay) Timers() []*wire.Timer { return timersAfter(o.base, o.timers) }

// timersAfter returns the timers of base after some changes.
func timersAfter(base State, changes []*wire.TimerChange) []*wire.Timer {
	timers := slices.Collect(base.Timers())
	for _, c := range changes {
		timers = slices.DeleteFunc(timers, func(t *wire.Timer) bool { return t.GetId().Equal(c.GetId()) })
		if t := uncommittedTimer(base, c); t != nil {
			timers = append(timers, t)
		}
	}
	return timers
}

// uncommittedTimer returns the timer that c sets, or nil. Its due time is valid only if c names a log time.
func uncommittedTimer(base State, c *wire.TimerChange) *wire.Timer {
	return state.TimerAfter(c, base.Timer(c.GetId()), 0, 0)
}

func (o *Overlay) get(key string) ([]byte, bool) {
	if b, ok := o.own[key]; ok {
		return b.value, !b.delete
	}
	if b, ok := o.kept[key]; ok {
		return b.value, !b.delete
	}
	return o.base.Get(key)
}

func (o *Overlay) set(key string, b buffered) {
	if old, had := o.get(key); had {
		o.bytes -= len(key) + len(old) + wire.EntryOverheadBytes
	}
	if !b.delete {
		o.bytes += len(key) + len(b.value) + wire.EntryOverheadBytes
	}
	o.own[key] = b
}

// bufferedKeys returns the buffered keys that begin with prefix and are above after, in order.
func (o *Overlay) bufferedKeys(prefix, after string) []string {
	var keys []string
	for _, m := range []map[string]buffered{o.kept, o.own} {
		for key := range m {
			if key > after && strings.HasPrefix(key, prefix) {
				keys = append(keys, key)
			}
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// scanMerged merges the keys of base with the sorted buffered keys, and yields each key that begins with prefix, is above
// after, and for which get returns a value.
func scanMerged(base State, written []string, get func(string) ([]byte, bool), prefix, after string, yield func(string, []byte) bool) {
	visit := func(key string) bool {
		value, ok := get(key)
		return !ok || yield(key, copyValue(value, ok))
	}
	for key := range scanKeys(base, prefix, after) {
		for ; len(written) > 0 && written[0] <= key; written = written[1:] {
			if written[0] < key && !visit(written[0]) {
				return
			}
		}
		if !visit(key) {
			return
		}
	}
	for _, key := range written {
		if !visit(key) {
			return
		}
	}
}

// scanKeys yields the keys of base that begin with prefix and are above after, with their values.
func scanKeys(base State, prefix, after string) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for key, value := range base.Keys(max(prefix, after)) {
			if key != after && (!strings.HasPrefix(key, prefix) || !yield(key, value)) {
				return
			}
		}
	}
}
