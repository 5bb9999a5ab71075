package table

import (
	"bytes"
	"fmt"
	"iter"
)

// The first bytes of keys that belong to no table; see the package's documentation.
const (
	totalsID = iota
	_
	expiryID
	spacesID
	firstFreeID
)

// Table is the declaration of a table whose rows have the type V. Pass it to Declare.
type Table[V any] struct {
	// ID is the first byte of the table's keys. Tables, indexes and sums share the numbers from 4 to 255. They
	// are part of the format of snapshots.
	ID   byte
	Name string
	// Key appends the row's key to k.
	Key func(k Key, v *V) Key
	// Code passes the row's fields to c. Use Message for a protobuf message.
	Code func(v *V, c *Coder)
	// Valid, if set, reports whether a row from a snapshot or from another cell is well formed.
	Valid func(v *V) bool
	// Charge, if set, returns the bytes that the row counts against the byte budget. The charge of a row in a
	// space goes to that space.
	Charge func(v *V) int
	// Expiry, if set, removes rows when their time has come.
	Expiry *Expiry[V]
	// Rebase, if set, converts the times and positions in a row that has come from another cell's log. The time
	// of Expiry is converted in any case.
	Rebase  func(v *V, s Shift)
	Indexes []*Index[V]
	Sums    []*Sum[V]

	// InSpace is set if the rows belong to a session. Reach them with In.
	InSpace bool
	// Spaces, if set, returns the spaces that a row holds.
	Spaces func(v *V) []*Space
	// Suspended is set if these spaces are suspended; see Space.Suspend.
	Suspended bool
	// Travels is set for rows about a session that outlive it. Their keys begin with the session's slot and id,
	// and a handoff copies them to the slot's new cell; see Traveling.
	Travels bool
	// Cached keeps all rows decoded in memory. Readers then share the rows, and must not modify them. Put keeps
	// the row that it is given.
	Cached bool
	// Hot, if set, reports whether a row is likely to change again soon. Edit keeps such rows decoded, within a bound.
	Hot func(v *V) bool
}

// declared is the part of a table that does not depend on the type of its rows.
type declared interface {
	describe() description
	putEncoded(tx *Tx, in *Space, key Key, value []byte, indexed bool) (spaces []*Space, existed bool, err error)
	check(key Key, value []byte) error
	adopt(tx *Tx, key Key, value []byte, s Shift)
	spacesOf(key Key, value []byte) []*Space
	audit(a *audit, in *Space, sum *tally, key, value []byte, indexed bool) ([]*Space, error)
	subtractDerived(a *audit) error
	fillCache(r *Reader)
	sweep(w Writable, now Times, spaceOf func(holder string) *Space)
	suspend(tx *Tx, in *Space)
	resume(tx *Tx, in *Space, s Shift)
}

type description struct {
	id                          byte
	name                        string
	inSpace, suspended, travels bool
	expiry                      *expiryRule
}

var (
	names  [256]string   // of all tables, indexes and sums, by id
	byID   [256]declared // the tables
	tables []declared    // in the order of their ids
)

func claimID(id byte, name string) {
	if id < firstFreeID || names[id] != "" {
		panic(fmt.Sprintf("table: %q cannot have the id %d, which is reserved or belongs to %q", name, id, names[id]))
	}
	names[id] = name
}

// Declare registers a table, and returns it. Call it while packages are initialized. It panics if an id is in use.
func Declare[V any](t *Table[V]) *Table[V] {
	claimID(t.ID, t.Name)
	for _, x := range t.Indexes {
		claimID(x.ID, "an index of "+t.Name)
	}
	for _, s := range t.Sums {
		claimID(s.ID, "a sum of "+t.Name)
	}
	byID[t.ID], tables = t, nil
	for _, d := range byID {
		if d != nil {
			tables = append(tables, d)
		}
	}
	return t
}

func (t *Table[V]) describe() description {
	d := description{id: t.ID, name: t.Name, inSpace: t.InSpace, suspended: t.Suspended, travels: t.Travels}
	if t.Expiry != nil {
		d.expiry = &expiryRule{t.Expiry.Clock, t.Expiry.Prompt}
	}
	return d
}

// Get returns the row with a key, or nil. The caller may modify it, unless the table is cached.
func (t *Table[V]) Get(r Readable, key Key) *V { return t.In(nil).Get(r, key) }

// Has reports whether there is a row with a key, without decoding it.
func (t *Table[V]) Has(r Readable, key Key) bool {
	from := r.reader()
	_, ok := from.src.Get(t.In(nil).fullKey(from.keyBuffer(1+len(key)), key))
	return ok
}

// Scan returns the rows of a range in the order of their keys. The loop must not change any table.
func (t *Table[V]) Scan(r Readable, keys Range) iter.Seq[*V] { return t.In(nil).Scan(r, keys) }

// All is Scan for all rows.
func (t *Table[V]) All(r Readable) iter.Seq[*V] { return t.Scan(r, Range{}) }

// Put adds a row, or replaces the row that has the same key.
func (t *Table[V]) Put(w Writable, v *V) {
	if t.Hot == nil || !t.putDecoded(w.writer(), v) {
		t.In(nil).Put(w, v)
	}
}

// Delete removes the row that has the key of v, and returns that row or nil. It does not drop the row's spaces.
func (t *Table[V]) Delete(w Writable, v *V) *V { return t.In(nil).Delete(w, v) }

// In returns the table's rows in a space. Their changes update the space, so the caller must put the row that
// holds the space afterwards.
func (t *Table[V]) In(s *Space) Rows[V] {
	if t.InSpace != (s != nil) {
		panic(fmt.Sprintf("table: %q is used with a space, or without one, against its declaration", t.Name))
	}
	return Rows[V]{t, s}
}

// Rows is the part of a table that lies in one space.
type Rows[V any] struct {
	t     *Table[V]
	space *Space // nil for a table that is in no space
}

// fullKey appends to k the key that a row has in the engine.
func (p Rows[V]) fullKey(k, key Key) Key {
	return append(append(p.space.prefix(k), p.t.ID), key...)
}

// Get is like Table.Get.
func (p Rows[V]) Get(r Readable, key Key) *V {
	from := r.reader()
	if cache := from.cacheOf(p.t.ID); cache != nil {
		v, _ := cache[string(key)].(*V)
		return v
	}
	full := p.fullKey(from.keyBuffer(spacePrefixMax+1+len(key)), key)
	value, ok := from.src.Get(full)
	if !ok {
		return nil
	}
	return p.t.mustDecode(from.coder(), full[len(full)-len(key):], value)
}

// Scan is like Table.Scan.
func (p Rows[V]) Scan(r Readable, keys Range) iter.Seq[*V] {
	return func(yield func(*V) bool) {
		from, c := r.reader(), new(Coder)
		cache := from.cacheOf(p.t.ID)
		start := append(p.fullKey(make(Key, 0, spacePrefixMax+1+len(keys.Prefix)+len(keys.From)), keys.Prefix), keys.From...)
		prefix := start[:len(start)-len(keys.From)]
		from.src.Scan(start, prefix.PrefixEnd(), func(full, value []byte) bool {
			key := full[len(prefix)-len(keys.Prefix):]
			if cache != nil {
				return yield(cache[string(key)].(*V))
			}
			return yield(p.t.mustDecode(c, key, value))
		})
	}
}

// All is like Table.All.
func (p Rows[V]) All(r Readable) iter.Seq[*V] { return p.Scan(r, Range{}) }

// Put is like Table.Put. It returns the row that it replaces, or nil. In a space, that row is valid only until the next
// change of any row.
func (p Rows[V]) Put(w Writable, v *V) (old *V) {
	tx := w.writer()
	tx.key = p.t.Key(tx.key[:0], v)
	return p.change(tx, tx.key, v, p.t.encodeIn(tx, v), true)
}

// encodeIn encodes a row into the buffer of tx.
func (t *Table[V]) encodeIn(tx *Tx, v *V) []byte {
	tx.coder = Coder{buf: tx.value[:0]}
	value := t.encode(&tx.coder, v)
	if len(value) <= scratchBytesMax {
		tx.value = tx.coder.buf
	}
	return value
}

// Delete is like Table.Delete. The row that it returns is valid as long as that of Put.
func (p Rows[V]) Delete(w Writable, v *V) *V {
	tx := w.writer()
	tx.key = p.t.Key(tx.key[:0], v)
	return p.change(tx, tx.key, nil, nil, true)
}

// change replaces the row at key by v, whose encoding is value, or deletes it if v is nil. All changes of rows
// pass through here. It returns the former row.
func (p Rows[V]) change(tx *Tx, key Key, v *V, value []byte, indexed bool) (old *V) {
	t, totals := p.t, &tx.r.totals.tally
	if p.space != nil {
		if v != nil {
			p.space.allocate(tx)
		}
		totals = &p.space.tally
	}
	tx.fullKey = p.fullKey(tx.fullKey[:0], key)
	relative := tx.fullKey[len(tx.fullKey)-len(key)-1:] // without the space, whose number differs between cells
	if t.Hot != nil {
		tx.decoded.drop(tx.fullKey)
	}
	var oldValue, spare []byte
	var existed bool
	if p.space != nil {
		spare = tx.spare[:]
	}
	if v != nil {
		oldValue, existed = tx.engine.Swap(tx.fullKey, value, spare)
		totals.add(relative, value, t.charge(v))
	} else {
		oldValue, existed = tx.engine.Take(tx.fullKey, spare)
	}
	cache := tx.r.cacheOf(t.ID)
	if existed {
		if old, _ = cache[string(key)].(*V); old == nil || old == v {
			old = p.decodeFormer(tx, key, oldValue)
		}
		totals.add(relative, oldValue, -t.charge(old))
	}
	if cache != nil {
		cache[string(key)] = v
		if v == nil {
			delete(cache, string(key))
		}
	}
	if indexed {
		p.reindex(tx, key, old, v)
	}
	return old
}

// decodeFormer decodes the row that a change has replaced. Small rows in spaces change with each request, so their
// memory is reused.
func (p Rows[V]) decodeFormer(tx *Tx, key Key, value []byte) *V {
	if p.space == nil || len(value) > len(tx.spare) {
		return p.t.mustDecode(&tx.coder, key, value)
	}
	v, ok := tx.former[p.t.ID].(*V)
	if !ok {
		v = new(V)
		tx.former[p.t.ID] = v
	}
	var zero V
	*v = zero
	return p.t.mustDecodeInto(v, &tx.coder, key, value)
}

func (t *Table[V]) charge(v *V) int {
	if t.Charge == nil {
		return 0
	}
	return t.Charge(v)
}

func (t *Table[V]) decode(v *V, c *Coder, key Key, value []byte) error {
	*c = Coder{decoding: true, buf: value, key: key}
	t.Code(v, c)
	if c.at != len(value) {
		c.Fail()
	}
	return c.err
}

// mustDecode decodes a row that the engine holds. Each such row was encoded or checked by this package.
func (t *Table[V]) mustDecode(c *Coder, key Key, value []byte) *V {
	return t.mustDecodeInto(new(V), c, key, value)
}

func (t *Table[V]) mustDecodeInto(v *V, c *Coder, key Key, value []byte) *V {
	if err := t.decode(v, c, key, value); err != nil {
		panic(fmt.Sprintf("table: row %q of %q: %v", key, t.Name, err))
	}
	return v
}

// Encode returns the value that the engine holds for a row.
func (t *Table[V]) Encode(v *V) []byte { return t.encode(new(Coder), v) }

func (t *Table[V]) encode(c *Coder, v *V) []byte {
	t.Code(v, c)
	if c.err != nil {
		panic(fmt.Sprintf("table: cannot encode a row of %q: %v", t.Name, c.err))
	}
	return c.buf[:c.at]
}

// Decode is the inverse of Encode, for a row from a snapshot or from another cell. It fails if the row is malformed.
func (t *Table[V]) Decode(key Key, value []byte) (*V, error) {
	if t.Cached {
		value = bytes.Clone(value)
	}
	v := new(V)
	err := t.decode(v, new(Coder), key, value)
	if err == nil && (!bytes.Equal(t.Key(NewKey(), v), key) || t.Valid != nil && !t.Valid(v)) {
		err = errMalformed
	}
	if err != nil {
		return nil, fmt.Errorf("row %q of %s: %w", key, t.Name, err)
	}
	return v, nil
}

// putEncoded adds a row from a snapshot or from another cell. It keeps the row's encoding, and so its hash.
func (t *Table[V]) putEncoded(tx *Tx, in *Space, key Key, value []byte, indexed bool) (spaces []*Space, existed bool, err error) {
	v, err := t.Decode(key, value)
	if err != nil {
		return nil, false, err
	}
	if t.Spaces != nil {
		spaces = t.Spaces(v)
	}
	return spaces, t.In(in).change(tx, key, v, value, indexed) != nil, nil
}

func (t *Table[V]) check(key Key, value []byte) error {
	_, err := t.Decode(key, value)
	return err
}

func (t *Table[V]) spacesOf(key Key, value []byte) []*Space {
	if t.Spaces == nil {
		return nil
	}
	return t.Spaces(t.mustDecode(new(Coder), key, value))
}

func (t *Table[V]) fillCache(r *Reader) {
	if !t.Cached {
		return
	}
	cache := map[string]any{}
	Range{}.scan(r.src, Key{t.ID}, func(key Key, value []byte) bool {
		cache[string(key)] = t.mustDecode(new(Coder), key, bytes.Clone(value))
		return true
	})
	r.caches[t.ID] = cache
}
