package database

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"

	"github.com/baton-cluster/baton/store/table"
)

// merger returns the rows of a range in order. Of rows with the same key, that of the newest layer counts.
type merger struct {
	heads   []head // the newest first
	below   *cursor
	last    []byte // the key that next has returned
	deleted int    // the deleted rows that the layers had so far
}

// head is the next row of a layer. Its key is nil if there is none.
type head struct {
	rows       table.Source
	key, value []byte
}

func (h *head) seek(from, to []byte) {
	h.key = nil
	h.rows.Scan(from, to, func(key, value []byte) bool {
		h.key, h.value = key, value
		return false
	})
}

func newMerger(layers []table.Source, below *cursor, from []byte) merger {
	m := merger{heads: make([]head, len(layers)), below: below}
	for i, rows := range layers {
		m.heads[i].rows = rows
		m.heads[i].seek(from, below.to)
	}
	below.advance(from)
	return m
}

// next returns the next row, or a nil key at the end.
func (m *merger) next() (key, value []byte) {
	for {
		m.passLast()
		var top *head
		for i := range m.heads {
			if h := &m.heads[i]; h.key != nil && (top == nil || bytes.Compare(h.key, top.key) < 0) {
				top = h
			}
		}
		if top == nil || m.below.key != nil && bytes.Compare(m.below.key, top.key) < 0 {
			m.last = m.below.key
			return m.below.key, m.below.value
		}
		m.last = top.key
		if top.value[0] != tagDeleted {
			return top.key, top.value[1:]
		}
		m.deleted++
	}
}

// passLast advances the layers that are at the last key.
func (m *merger) passLast() {
	if m.last == nil {
		return
	}
	from := table.Key(m.last).Next()
	for i := range m.heads {
		if h := &m.heads[i]; bytes.Equal(h.key, m.last) {
			h.seek(from, m.below.to)
		}
	}
	if bytes.Equal(m.below.key, m.last) {
		m.below.advance(from)
	}
}

// skipped returns about how many deleted rows have been passed.
func (m *merger) skipped() int {
	if m.below.iter == nil {
		return m.deleted
	}
	return m.deleted + m.below.iter.Stats().ForwardStepCount[pebble.InternalIterCall]
}

func (m *merger) close() { m.below.close() }

// cachedRowsMax bounds the rows that one scan adds to the cache.
const cachedRowsMax = 64

// cursor reads a range of pebble, from the cache as far as that has it.
type cursor struct {
	db     *DB
	reader pebble.Reader
	cache  *cache // nil in a view
	to     []byte

	iter       *pebble.Iterator
	key, value []byte // key is nil at the end
	cached     int
	writeBacks uint64 // of the cache, before iter was opened
}

// advance moves to the first key at or after from. After the first call, from directly follows the present key.
func (c *cursor) advance(from []byte) {
	if c.iter == nil && c.cache != nil {
		if c.advanceInCache(from) || c.db.probe(from) && c.advanceInCache(from) {
			return
		}
		c.writeBacks = c.cache.writeBacks.Load()
	}
	if err := c.read(from); err != nil {
		c.close()
		c.db.abort(err)
	}
	if c.cached++; c.cache == nil || c.cached > cachedRowsMax {
		return
	}
	if c.key != nil {
		c.cache.add(span{from: bytes.Clone(from), end: table.Key(c.key).Next(), value: c.value, endsInKey: true}, c.writeBacks)
	} else if c.to != nil {
		c.cache.add(span{from: bytes.Clone(from), end: bytes.Clone(c.to)}, c.writeBacks)
	}
}

// advanceInCache is advance without pebble. It reports false if the cache does not know the next key.
func (c *cursor) advanceInCache(from []byte) (found bool) {
	c.key, c.value, found = c.cache.first(from, c.to)
	return found
}

func (c *cursor) close() {
	if c.iter != nil {
		_ = c.iter.Close() // it repeats the errors that advance has seen
		c.iter = nil
	}
}

func (c *cursor) read(from []byte) (err error) {
	if c.iter != nil {
		c.iter.Next()
	} else if c.iter, err = c.reader.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: c.to}); err != nil {
		return err
	} else {
		c.db.counters.reads.Add(1)
		c.iter.First()
	}
	if !c.iter.Valid() {
		c.key, c.value = nil, nil
		return c.iter.Error()
	}
	value, err := c.iter.ValueAndErr()
	n := len(c.iter.Key())
	row := append(append(make([]byte, 0, n+len(value)), c.iter.Key()...), value...)
	c.key, c.value = row[:n:n], row[n:]
	return err
}
