package handler

import (
	"iter"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// Overlay holds the uncommitted changes of a batch of handlers, on top of a committed State. The handlers run one after
// the other, and each sees the changes of the earlier handlers that have succeeded.
type Overlay struct {
	guard *Guard
	base  State

	// kept has the writes of the finished handlers, by key, except the writes in last. It is allocated only when a
	// later handler needs it.
	kept map[string]buffered
	// last has the writes of the handler that has finished most recently. Begin merges them into kept, so a batch with
	// one handler never pays for that.
	last      []*wire.Change
	own       map[string]buffered // writes of the running handler
	bytes     int                 // size of the state, including all writes
	keptBytes int                 // size of the state without the writes in own
	label     uint64              // label of the state without the writes in own; see label.go

	timers     []*wire.TimerChange // the finished handlers' changes of alarms and tasks
	member     *wire.MemberChange
	removed    *wire.TimerID // the timer that the running handler's Write removes; see RemoveTimer
	closing    bool
	attributes *wire.SessionAttributes // the last that a finished handler has set, or nil
	drafts     drafts
}

type buffered struct {
	value  []byte
	delete bool
}

// NewOverlay returns an overlay without changes on top of base. The parameter label is the number under which apps
// cache the state in base; see NewLabel.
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

// Label returns the number under which an app may cache the state that includes the changes of all finished handlers;
// see NewLabel.
func (o *Overlay) Label() uint64 { return o.label }

// RemoveTimer hides a timer from the handlers that follow. Call it before the handler of a due alarm or of a task's
// result runs, because that handler's Write removes the timer. Unless the timer recurs, its bytes no longer count
// towards the limit of the state's size.
func (o *Overlay) RemoveTimer(t *wire.Timer) {
	o.ChangeTimer(&wire.TimerChange{Id: t.GetId(), Cancel: true})
	o.releaseBytes(t)
	o.keptBytes, o.removed = o.bytes, t.GetId()
}

// releaseBytes subtracts the size of a timer that is about to be removed from the size of the state. So a handler can
// store a task's result in a nearly full session, in place of the copy in the task's timer. A recurring timer stays,
// and is not subtracted.
func (o *Overlay) releaseBytes(t *wire.Timer) {
	if t.GetState().GetEveryUs() == 0 {
		o.bytes -= state.TimerBytes(t)
	}
}

// ChangeTimer makes a change of a timer visible to the handlers that follow. It is for changes that the worker adds to
// a Write itself, outside any transaction.
func (o *Overlay) ChangeTimer(c *wire.TimerChange) { o.timers = append(o.timers, c) }

// ChangeMember makes a join or leave visible to the hook that runs for it, so that View.Members already includes or
// omits that member. The worker adds the change to the Write itself. The overlay holds only one such change.
func (o *Overlay) ChangeMember(c *wire.MemberChange) { o.member = c }

// Timers returns all timers of the session, including the changes of the finished handlers.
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

// uncommittedTimer returns the timer as it will be after the change, or nil if the change cancels the timer. The due
// time of the result is valid only if the change gives an absolute log time; a relative delay is resolved only when the
// change commits.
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

// bufferedKeys returns, in order, the keys with uncommitted writes or deletions that begin with prefix and are greater
// than the key in after.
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

// scanMerged yields, in order, the keys of a session that begin with prefix and are greater than the key in after, with
// copies of their values. It merges the committed keys of base with the slice written, which lists the matching keys
// with uncommitted changes in order. The callback get supplies each key's present value; keys without a value are
// skipped.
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

// scanKeys yields, in order, the keys of base that begin with prefix and are greater than the key in after, with their
// values.
func scanKeys(base State, prefix, after string) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for key, value := range base.Keys(max(prefix, after)) {
			if key != after && (!strings.HasPrefix(key, prefix) || !yield(key, value)) {
				return
			}
		}
	}
}
