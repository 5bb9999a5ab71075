package table

import (
	"bytes"
	"encoding/binary"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tidwall/btree"
)

const (
	// blockBytesMax bounds the entries of a block that has more than one.
	blockBytesMax = 1024
	// slackMax bounds the unused bytes of a block that is changed in place.
	slackMax = 160
)

// Memory is an Engine in memory. It packs neighbouring entries into blocks, because most rows are smaller than the
// bookkeeping of a B-tree item, and the garbage collector visits each object. A small block is changed in place, unless
// a view shares it.
type Memory struct {
	blocks
	// generation rises with each view. Only the blocks of the present generation may be changed in place.
	generation atomic.Uint64
	viewMu     sync.Mutex // View marks the tree as shared, and may run concurrently with itself
	// recent is the block of the last Find, until the tree changes. A command changes neighbouring rows of its session.
	recent block
}

// NewMemory returns an empty engine.
func NewMemory() *Memory {
	m := &Memory{blocks: blocks{btree.NewBTreeGOptions(lessBlock, btree.Options{NoLocks: true, Degree: 16})}}
	m.generation.Store(1)
	return m
}

// blocks is the readable part of a Memory, and its View.
type blocks struct{ tree *btree.BTreeG[block] }

// blockOf returns the block in which key belongs. Below the first block that is an empty one.
func (t blocks) blockOf(key []byte) (found block) {
	t.tree.Descend(blockAt(key), func(b block) bool {
		found = b
		return false
	})
	return found
}

// Get implements Source.
func (t blocks) Get(key []byte) ([]byte, bool) {
	from, to, value := find(t.blockOf(key).entries(), key)
	return value, to > from
}

// Scan implements Source.
func (t blocks) Scan(from, to []byte, yield func(key, value []byte) bool) {
	t.scan(from, to, noGeneration, yield)
}

// scan yields copies of the entries in the blocks of a generation, and all other entries themselves.
func (t blocks) scan(from, to []byte, changing uint64, yield func(key, value []byte) bool) {
	visit := func(b block, entries []byte) bool {
		mayChange := b.generation() == changing
		for len(entries) > 0 {
			key, value, rest := cutEntry(entries)
			if to != nil && bytes.Compare(key, to) >= 0 {
				return false
			}
			if mayChange {
				key, value, _ = cutEntry(bytes.Clone(entries[:len(entries)-len(rest)]))
			}
			entries = rest
			if !yield(key, value) {
				return false
			}
		}
		return true
	}
	first := t.blockOf(from)
	if start, _, _ := find(first.entries(), from); visit(first, first.entries()[start:]) {
		t.tree.Ascend(first, func(b block) bool { return !lessBlock(first, b) || visit(b, b.entries()) })
	}
}

// Close implements View.
func (blocks) Close() {}

// Get implements Source.
func (m *Memory) Get(key []byte) ([]byte, bool) {
	b := m.blockOf(key)
	from, to, value := find(b.entries(), key)
	return m.detach(b, value, nil), to > from
}

// detach returns a part of a block or, if the block may change, a copy that may lie in spare.
func (m *Memory) detach(b block, part, spare []byte) []byte {
	if b.generation() == m.generation.Load() {
		return append(spare[:0], part...)
	}
	return part
}

// Scan implements Source.
func (m *Memory) Scan(from, to []byte, yield func(key, value []byte) bool) {
	m.scan(from, to, m.generation.Load(), yield)
}

// Slot is the place of a key in a Memory. It is valid until the next change or view.
type Slot struct {
	// Value is the key's value, if Exists. Unlike the result of Get it changes with the engine.
	Value  []byte
	Exists bool

	block    block
	from, to int // the range of the block's entries
}

// Find returns the slot of a key, so that one search serves to read the key and to change it.
func (m *Memory) Find(key []byte) Slot {
	if m.isNearRecent(key) {
		entries := m.recent.entries()
		if from, to, value := find(entries, key); from < len(entries) { // a higher key may belong in the next block
			return Slot{value, to > from, m.recent, from, to}
		}
	}
	m.recent = m.blockOf(key)
	from, to, value := find(m.recent.entries(), key)
	return Slot{value, to > from, m.recent, from, to}
}

// isNearRecent reports whether key has the first byte of the recent block's bound, and is not below that bound.
func (m *Memory) isNearRecent(key []byte) bool {
	at := blockAt(key)
	return at.head>>56 == m.recent.head>>56 && !lessBlock(at, m.recent)
}

// Keep returns a part of a slot's value that does not change. It may be a copy in the memory of spare.
func (m *Memory) Keep(s *Slot, part, spare []byte) []byte { return m.detach(s.block, part, spare) }

// Fill gives the key of a slot a value of the given size, and returns it. The caller fills it at once.
func (m *Memory) Fill(s *Slot, key []byte, size int) (value []byte) {
	b, from, to := s.block, s.from, s.to
	if entries := b.entries(); from == len(entries) && from > blockBytesMax { // do not copy a large neighbour
		last, _, _ := cutEntry(entries)
		b, from, to = blockAt(boundBetween(last, key)), 0, 0
	}
	b, gap, isNew := m.resize(b, from, to, uvarintLen(len(key))+len(key)+uvarintLen(size)+size)
	binary.AppendUvarint(appendBytes(gap[:0], key), uint64(size))
	if isNew && m.store(b) {
		return m.Find(key).Value
	}
	return gap[len(gap)-size:]
}

// Clear removes the key of a slot.
func (m *Memory) Clear(s *Slot) {
	switch {
	case s.from == s.to:
	case s.to-s.from == len(s.block.entries()):
		m.tree.Delete(s.block)
		m.recent = block{}
	default:
		if b, _, isNew := m.resize(s.block, s.from, s.to, 0); isNew {
			m.store(b)
		}
	}
}

// Swap implements Engine.
func (m *Memory) Swap(key, value, spare []byte) (old []byte, existed bool) {
	s := m.Find(key)
	old = m.Keep(&s, s.Value, spare)
	copy(m.Fill(&s, key, len(value)), value)
	return old, s.Exists
}

// Take implements Engine.
func (m *Memory) Take(key, spare []byte) (old []byte, existed bool) {
	s := m.Find(key)
	old = m.Keep(&s, s.Value, spare)
	m.Clear(&s)
	return old, s.Exists
}

// Set implements Engine.
func (m *Memory) Set(key, value []byte) {
	s := m.Find(key)
	copy(m.Fill(&s, key, len(value)), value)
}

// Insert implements Engine.
func (m *Memory) Insert(key, value []byte) { m.Set(key, value) }

// Delete implements Engine.
func (m *Memory) Delete(key []byte) {
	s := m.Find(key)
	m.Clear(&s)
}

// Discard implements Engine. It removes the keys at once.
func (m *Memory) Discard(prefix []byte) {
	var keys [][]byte
	m.Scan(prefix, Key(prefix).PrefixEnd(), func(key, _ []byte) bool {
		keys = append(keys, key)
		return true
	})
	for _, key := range slices.Backward(keys) {
		m.Delete(key)
	}
}

// resize replaces a range of a block's entries by a gap of n bytes, which the caller fills. If the block cannot be
// changed in place it returns a new one, which the caller stores.
func (m *Memory) resize(b block, from, to, n int) (_ block, gap []byte, isNew bool) {
	old := b.entries()
	size := len(old) - (to - from) + n
	if slack := cap(old) - size; b.generation() != m.generation.Load() || size > blockBytesMax || slack < 0 || slack > slackMax {
		b, isNew = m.newBlock(b.bound, size), true
		copy(b.entries(), old[:from])
	}
	b.setSize(size)
	entries := b.entries()
	if isNew || n != to-from {
		copy(entries[from+n:], old[to:])
	}
	return b, entries[from : from+n], isNew
}

// newBlock returns a block with room for entries of the given size. A large one is never changed in place, so that its
// value can be read without a copy.
func (m *Memory) newBlock(bound []byte, size int) block {
	if size > blockBytesMax {
		return allocateBlock(bound, size, 0)
	}
	return allocateBlock(bound, size, m.generation.Load())
}

// store adds or replaces a block. It splits a block that is too large near its middle, and reports whether it did.
func (m *Memory) store(b block) (split bool) {
	entries := b.entries()
	last, _, rest := cutEntry(entries)
	if len(entries) <= blockBytesMax || len(rest) == 0 {
		m.tree.Set(b)
		m.recent = block{}
		return false
	}
	next, _, after := cutEntry(rest)
	for len(after) >= len(entries)/2 {
		last, rest = next, after
		next, _, after = cutEntry(rest)
	}
	lower, upper := m.newBlock(b.bound, len(entries)-len(rest)), m.newBlock(boundBetween(last, next), len(rest))
	copy(lower.entries(), entries)
	copy(upper.entries(), rest)
	m.store(lower)
	m.store(upper)
	return true
}

// boundBetween returns the shortest key that is above low and not above high.
func boundBetween(low, high []byte) []byte {
	n := 0
	for n < len(low) && low[n] == high[n] {
		n++
	}
	return high[:n+1]
}

// Commit implements Engine.
func (m *Memory) Commit() {}

// View implements Engine.
func (m *Memory) View() View {
	m.viewMu.Lock()
	defer m.viewMu.Unlock()
	m.generation.Add(1)
	return blocks{m.tree.Copy()}
}
