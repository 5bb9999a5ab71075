package table

import (
	"bytes"
	"encoding/binary"
	"iter"
)

// Index orders the rows of a table, or some of them, by a second key.
type Index[V any] struct {
	ID byte
	// Key appends the row's key in the index to k, or returns nil to leave the row out. The key must be unique,
	// except in a table that lies in spaces.
	Key func(k Key, v *V) Key
	// PerSpace gives each space an index of its own. Read it with In.
	PerSpace bool
}

// Scan returns the keys of a range in order, without the range's prefix. For a table that lies in spaces it also
// returns the holder of each row's space. The loop must not change any table.
func (x *Index[V]) Scan(r Readable, keys Range) iter.Seq2[Key, string] {
	return func(yield func(Key, string) bool) {
		keys.scan(r.reader().src, Key{x.ID}, func(rest Key, holder []byte) bool { return yield(rest, string(holder)) })
	}
}

// First returns the first key that Scan would return.
func (x *Index[V]) First(r Readable, keys Range) (key Key, ok bool) {
	for key := range x.Scan(r, keys) {
		return key, true
	}
	return nil, false
}

// In returns the range of a PerSpace index that belongs to a space.
func (x *Index[V]) In(s *Space) Range { return Range{Prefix: NewKey().Uint(s.id)} }

// entryKey appends to k the key in the engine of the index entry for v. It returns nil if there is no entry.
func (x *Index[V]) entryKey(k Key, in *Space, rowKey Key, v *V) Key {
	if v == nil {
		return nil
	}
	if k = append(k, x.ID); x.PerSpace {
		k = k.Uint(in.id)
	}
	if k = x.Key(k, v); k == nil || in == nil {
		return k
	}
	return append(k.Uint(in.id), rowKey...)
}

// Counts holds the numbers of one key of a Sum. They wrap around, so they may also add up hashes.
type Counts [4]int64

// Sum adds up numbers of the rows of a table, by a key.
type Sum[V any] struct {
	ID byte
	// Term appends to k the key to which the row adds, and returns it with the row's numbers. It returns a nil key
	// to leave the row out.
	Term func(k Key, v *V) (Key, Counts)
}

// Get returns the sum for a key.
func (s *Sum[V]) Get(r Readable, key Key) Counts {
	value, _ := r.reader().src.Get(append(append(make(Key, 0, 1+len(key)), s.ID), key...))
	return decodeCounts(value)
}

// Scan returns the sums of a range that are not zero, in order. Their keys lack the range's prefix. The loop must
// not change any table.
func (s *Sum[V]) Scan(r Readable, keys Range) iter.Seq2[Key, Counts] {
	return func(yield func(Key, Counts) bool) {
		keys.scan(r.reader().src, Key{s.ID}, func(rest Key, value []byte) bool { return yield(rest, decodeCounts(value)) })
	}
}

func (s *Sum[V]) term(k Key, v *V) (Key, Counts) {
	if v == nil {
		return nil, Counts{}
	}
	return s.Term(append(k, s.ID), v)
}

func decodeCounts(value []byte) (c Counts) {
	for i := 0; len(value) > 0; i++ {
		var n int
		c[i], n = binary.Varint(value)
		value = value[n:]
	}
	return c
}

// addToSum adds plus to the sum at key, and subtracts minus. It does nothing if key is nil.
func (tx *Tx) addToSum(key Key, plus, minus Counts) {
	if key == nil || plus == minus {
		return
	}
	old, _ := tx.engine.Get(key)
	sum, value, end := decodeCounts(old), tx.counts[:0], 0
	for i := range sum {
		n := sum[i] + plus[i] - minus[i]
		if value = binary.AppendVarint(value, n); n != 0 {
			end = len(value)
		}
	}
	if end == 0 {
		tx.engine.Delete(key)
	} else {
		tx.engine.Set(key, value[:end])
	}
}

// moveEntry replaces an index entry. Either key may be nil.
func (tx *Tx) moveEntry(old, now Key, in *Space) {
	if bytes.Equal(old, now) {
		return
	}
	if old != nil {
		tx.engine.Delete(old)
	}
	if now != nil {
		tx.engine.Set(now, []byte(in.Holder()))
	}
}

// updateDerived changes indexes and sums for a row that has changed from old to now. Either may be nil.
func (p Rows[V]) updateDerived(tx *Tx, key Key, old, now *V) {
	a, b := tx.derived[0][:0], tx.derived[1][:0]
	for _, x := range p.t.Indexes {
		tx.moveEntry(x.entryKey(a, p.space, key, old), x.entryKey(b, p.space, key, now), p.space)
	}
	for _, s := range p.t.Sums {
		oldKey, minus := s.term(a, old)
		nowKey, plus := s.term(b, now)
		if !bytes.Equal(oldKey, nowKey) {
			tx.addToSum(oldKey, Counts{}, minus)
			minus = Counts{}
		}
		tx.addToSum(nowKey, plus, minus)
	}
	if e := p.t.Expiry; e != nil {
		tx.moveEntry(p.expiryKey(a, key, old), p.expiryKey(b, key, now), p.space)
		if at := e.end(now); at != 0 {
			tx.nextExpiry[p.t.ID] = min(tx.nextExpiry[p.t.ID], at)
		}
	}
}

// hasDerived reports whether the rows of the table have index entries or sums.
func (t *Table[V]) hasDerived() bool { return len(t.Indexes)+len(t.Sums) > 0 || t.Expiry != nil }
