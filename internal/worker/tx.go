package worker

import (
	"bytes"
	"context"
	"iter"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/internal/wire"
)

// overlay buffers a batch's writes on top of the committed state.
type overlay struct {
	base  *btree.Map[string, []byte]
	kept  map[string]buffered // writes of the batch's finished requests; nil for a single request
	own   map[string]buffered // writes of the running request
	bytes int                 // size of the state, including the writes in kept and own
	next  int                 // size of the state without the writes in own
	act   *activation
	label uint64 // of the state without the writes in own; see label.go
	// alarms holds the alarm changes of the batch's finished requests.
	alarms  []*wire.TimerChange
	member  *wire.MemberChange // of a join or leave hook
	closing bool               // a finished request has closed the session
}

type buffered struct {
	value  []byte
	delete bool
}

// newOverlay returns an overlay for a batch with the given number of requests.
func newOverlay(a *activation, requests int) *overlay {
	o := &overlay{act: a, base: a.state, own: map[string]buffered{}, bytes: a.bytes, next: a.bytes, label: a.label}
	if requests > 1 {
		o.kept = map[string]buffered{}
	}
	return o
}

func (o *overlay) get(key string) ([]byte, bool) {
	if b, ok := o.own[key]; ok {
		return b.value, !b.delete
	}
	if b, ok := o.kept[key]; ok {
		return b.value, !b.delete
	}
	return o.base.Get(key)
}

func (o *overlay) set(key string, b buffered) {
	if old, had := o.get(key); had {
		o.bytes -= len(key) + len(old) + wire.EntryOverheadBytes
	}
	if !b.delete {
		o.bytes += len(key) + len(b.value) + wire.EntryOverheadBytes
	}
	o.own[key] = b
}

// ownBytes returns the size of the running request's writes.
func (o *overlay) ownBytes() (n int) {
	for key, b := range o.own {
		n += len(key) + len(b.value) + wire.EntryOverheadBytes
	}
	return n
}

// bufferedKeys returns the buffered keys that begin with prefix and are above after, in order.
func (o *overlay) bufferedKeys(prefix, after string) []string {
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

// scanMerged merges the keys of base with the sorted buffered keys, and yields each
// key for which get returns a value.
func scanMerged(base *btree.Map[string, []byte], written []string, get func(string) ([]byte, bool), prefix, after string, yield func(string, []byte) bool) {
	it := base.Iter()
	more := it.Seek(max(prefix, after))
	if more && it.Key() == after {
		more = it.Next()
	}
	for {
		var key string
		switch more = more && strings.HasPrefix(it.Key(), prefix); {
		case more && (len(written) == 0 || it.Key() <= written[0]):
			key = it.Key()
			more = it.Next()
			if len(written) > 0 && written[0] == key {
				written = written[1:]
			}
		case len(written) > 0:
			key, written = written[0], written[1:]
		default:
			return
		}
		if value, ok := get(key); ok && !yield(key, copyValue(value, ok)) {
			return
		}
	}
}

// Tx is a write-class handler's view of its session: the committed state with
// the writes of this client's earlier requests on top. Its writes commit with
// the reply or not at all.
//
// After the handler has returned, reads find nothing and writes fail with BAD_REQUEST. So a
// goroutine that still has the Tx by mistake cannot change later calls.
type Tx struct {
	mu sync.Mutex
	// ended is set when the handler has returned. over then belongs to the
	// batch's next requests.
	ended bool

	w      *Worker
	over   *overlay
	caller *caller
	run    handlerRun
	fence  Fence
	pushes [][]byte
	pushed int            // bytes of pushes
	delta  []*wire.Change // the request's writes, sorted by key; set by keepWrites
	alarms []*wire.TimerChange
	sends  []*wire.Message
	sent   int // bytes of sends
	report *wire.AttemptRef
	closes bool

	batch    *batch
	internal bool   // the caller may call internal methods
	label    uint64 // the last result of NextLabel, or 0
}

var errEnded = wire.Errorf(wire.Code_BAD_REQUEST, "the handler has returned: it must not keep its transaction")

// markEnded makes later reads find nothing, and later writes fail.
func (tx *Tx) markEnded() {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	tx.ended = true
}

// Session is the session's id.
func (tx *Tx) Session() string { return tx.fence.Session }

// Fence identifies the request to other systems.
func (tx *Tx) Fence() Fence { return tx.fence }

// Context ends when the caller gives up, when its deadline passes, when this
// node stops or loses the session, and when the handler has returned. If it
// ends first, the handler's result and writes are dropped.
func (tx *Tx) Context() context.Context {
	return context.WithValue(tx.caller.context(tx.w), holdsSessionKey{}, true)
}

// holdsSessionKey marks the contexts of transactions.
type holdsSessionKey struct{}

// HoldsSession reports whether ctx derives from the context of a transaction, whose session
// runs no other handler meanwhile.
func HoldsSession(ctx context.Context) bool { return ctx.Value(holdsSessionKey{}) != nil }

// Get returns a copy of the value at key, and whether there is one.
func (tx *Tx) Get(key string) ([]byte, bool) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return nil, false
	}
	v, ok := tx.over.get(key)
	return copyValue(v, ok), ok
}

// copyValue returns a copy of a value; nil only if there is none. An empty value may be nil in the
// state, and CompareAndSet takes nil for a missing key.
func copyValue(value []byte, ok bool) []byte {
	if !ok {
		return nil
	}
	return append([]byte{}, value...)
}

// Scan returns the keys that begin with prefix and are above after, in order, with
// copies of their values. Keys that are added while the loop runs are not in it.
func (tx *Tx) Scan(prefix, after string) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		tx.mu.Lock()
		defer tx.mu.Unlock()
		if tx.ended {
			return
		}
		unlocked := func(key string, value []byte) bool {
			tx.mu.Unlock()
			defer tx.mu.Lock()
			return yield(key, value)
		}
		scanMerged(tx.over.base, tx.over.bufferedKeys(prefix, after), tx.over.get, prefix, after, func(key string, value []byte) bool {
			return unlocked(key, value) && !tx.ended
		})
	}
}

// Put sets key, of 1 to wire.KeyBytesMax bytes of UTF-8, to value. It fails with
// BAD_KEY, VALUE_TOO_LARGE or STATE_TOO_LARGE, and then changes nothing.
func (tx *Tx) Put(key string, value []byte) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return tx.put(key, value)
}

func (tx *Tx) put(key string, value []byte) error {
	if tx.ended {
		return errEnded
	}
	if len(key) == 0 || len(key) > wire.KeyBytesMax || !utf8.ValidString(key) {
		return wire.Errorf(wire.Code_BAD_KEY, "%s", refusalMessage(wire.Code_BAD_KEY))
	}
	if len(value) > wire.ValueBytesMax {
		return wire.Errorf(wire.Code_VALUE_TOO_LARGE, "%s", refusalMessage(wire.Code_VALUE_TOO_LARGE))
	}
	grown := len(key) + len(value) + wire.EntryOverheadBytes
	if old, had := tx.over.get(key); had {
		grown -= len(key) + len(old) + wire.EntryOverheadBytes
	}
	if grown > 0 && tx.over.bytes+grown > wire.StateBytesMax {
		return wire.Errorf(wire.Code_STATE_TOO_LARGE, "%s", refusalMessage(wire.Code_STATE_TOO_LARGE))
	}
	tx.over.set(key, buffered{value: bytes.Clone(value)})
	return nil
}

// Delete removes key and reports whether it was there.
func (tx *Tx) Delete(key string) bool {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return !tx.ended && tx.delete(key)
}

func (tx *Tx) delete(key string) bool {
	_, had := tx.over.get(key)
	if had {
		tx.over.set(key, buffered{delete: true})
	}
	return had
}

// Incr adds n to the decimal integer at key (absent counts as 0) and returns
// the sum. It fails with BAD_REQUEST if the value is not an integer or would
// overflow.
func (tx *Tx) Incr(key string, n int64) (int64, error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return 0, errEnded
	}
	old, had := tx.over.get(key)
	var v int64
	if had {
		var err error
		if v, err = strconv.ParseInt(string(old), 10, 64); err != nil {
			return 0, wire.Errorf(wire.Code_BAD_REQUEST, "the value at %q is not an integer", key)
		}
	}
	sum := v + n
	if (sum > v) != (n > 0) && n != 0 {
		return 0, wire.Errorf(wire.Code_BAD_REQUEST, "the value at %q would overflow", key)
	}
	return sum, tx.put(key, strconv.AppendInt(nil, sum, 10))
}

// CompareAndSet sets key to value if it holds old; nil stands for absent on
// both sides. It reports whether it did.
func (tx *Tx) CompareAndSet(key string, old, value []byte) (bool, error) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return false, errEnded
	}
	cur, had := tx.over.get(key)
	if had != (old != nil) || !bytes.Equal(cur, old) {
		return false, nil
	}
	if value == nil {
		tx.delete(key)
		return true, nil
	}
	return true, tx.put(key, value)
}

// Push sends the session's clients a durable message: it commits with the
// state, arrives in order, once, and survives moves and crashes. It fails with
// VALUE_TOO_LARGE, or OUTBOX_FULL if the request's pushes alone are more than
// the session can hold for its clients.
func (tx *Tx) Push(payload []byte) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return errEnded
	}
	if len(payload) > wire.ValueBytesMax {
		return wire.Errorf(wire.Code_VALUE_TOO_LARGE, "%s", refusalMessage(wire.Code_VALUE_TOO_LARGE))
	}
	if len(tx.pushes) >= wire.OutboxMax || tx.pushed+len(payload) > wire.OutboxBytesMax {
		return wire.Errorf(wire.Code_OUTBOX_FULL, "a request makes at most %d pushes of %d bytes together", wire.OutboxMax, wire.OutboxBytesMax)
	}
	tx.pushed += len(payload)
	tx.pushes = append(tx.pushes, bytes.Clone(payload))
	return nil
}

// keepWrites makes the writes visible to the batch's later requests.
func (tx *Tx) keepWrites() {
	keys := make([]string, 0, len(tx.over.own))
	for k := range tx.over.own {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	for _, k := range keys {
		b := tx.over.own[k]
		if tx.over.kept != nil {
			tx.over.kept[k] = b
		}
		tx.delta = append(tx.delta, &wire.Change{Key: k, Value: b.value, Delete: b.delete})
	}
	clear(tx.over.own)
	tx.over.next = tx.over.bytes
	tx.over.alarms = append(tx.over.alarms, tx.alarms...)
	tx.over.closing = tx.over.closing || tx.closes
}

// discardWrites drops the writes of a failed handler.
func (tx *Tx) discardWrites() {
	clear(tx.over.own)
	tx.over.bytes = tx.over.next
	tx.pushes, tx.delta, tx.alarms, tx.sends, tx.closes = nil, nil, nil, nil, false
}

func (tx *Tx) changes() []*wire.Change { return tx.delta }

// View is a query's view of its session: one immutable version of the state.
type View struct {
	state    *btree.Map[string, []byte]
	tx       *Tx // set instead of state if the client sent the query as a call
	fence    Fence
	alarms   []*wire.Timer
	members  []Member // the attached members
	recorded []*wire.Member
	label    uint64
	internal bool
	// For Context.
	w      *Worker
	caller *caller
}

// View returns a read-only view of the transaction, for a query that a client sends as a call.
func (tx *Tx) View() *View {
	return &View{tx: tx, fence: tx.fence, internal: tx.internal, w: tx.w, caller: tx.caller}
}

// MayCallInternal reports whether the caller may call internal methods.
func (v *View) MayCallInternal() bool { return v.internal }

// Session is the session's id.
func (v *View) Session() string { return v.fence.Session }

// Fence names the request.
func (v *View) Fence() Fence { return v.fence }

// Context ends when the caller gives up or is disconnected, when its deadline
// passes, when this node stops, and when the handler has returned.
func (v *View) Context() context.Context {
	if v.tx != nil {
		return v.tx.Context()
	}
	return v.caller.context(v.w)
}

// Get returns a copy of the value at key, and whether there is one.
func (v *View) Get(key string) ([]byte, bool) {
	if v.tx != nil {
		return v.tx.Get(key)
	}
	val, ok := v.state.Get(key)
	return copyValue(val, ok), ok
}

// Scan is like Tx.Scan.
func (v *View) Scan(prefix, after string) iter.Seq2[string, []byte] {
	if v.tx != nil {
		return v.tx.Scan(prefix, after)
	}
	return func(yield func(string, []byte) bool) { scanMerged(v.state, nil, v.state.Get, prefix, after, yield) }
}
