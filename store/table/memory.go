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
	// blockBytesMax is the size of packed keys and values above which a block is split. Only a block with a single
	// entry can be larger.
	blockBytesMax = 1024
	// slackMax is the most unused bytes that a change in place may leave in a block. A block that would waste more is
	// reallocated.
	slackMax = 160
)

// Memory is an Engine in memory. It packs neighbouring entries into blocks, because most rows are smaller than the
// bookkeeping of a B-tree item, and the garbage collector visits each object. A small block is changed in place, unless
// a view shares it.
type Memory struct {
	blocks
	// generation implements copy-on-write for views. Each block records the generation at which it was allocated, and
	// View increments the generation. So a block with the current generation belongs to no view, and only such a block
	// may be changed in place.
	generation atomic.Uint64
	// viewMu serializes calls of View, which may run concurrently, but modify the tree to mark it as shared.
	viewMu sync.Mutex
	// recent caches the block that the last Find has returned, and is reset when the tree changes. It often saves a
	// search, because a command changes neighbouring rows of one session.
	recent block
}

// NewMemory returns an empty engine.
func NewMemory() *Memory {
	m := &Memory{blocks: blocks{btree.NewBTreeGOptions(lessBlock, btree.Options{NoLocks: true, Degree: 16})}}
	m.generation.Store(1)
	return m
}

// blocks is the B-tree of a Memory with the methods that read it. A copy of the tree serves as the Memory's View.
type blocks struct{ tree *btree.BTreeG[block] }

// blockOf returns the block whose range of keys contains the given key. It returns an empty block if the key is lower
// than the bounds of all blocks.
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

// scan calls yield for each key in [from, to), as Source.Scan does. The blocks whose generation equals changing may
// later be changed in place, so scan passes copies of their keys and values. It passes those of other blocks without
// copying.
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

// detach makes a slice of block b's memory safe to keep. If the block may still be changed in place, detach returns a
// copy of the slice, in the buffer spare if it fits. Otherwise it returns the slice itself.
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

// Slot is the result of Memory.Find: the place where a key is stored, or would be inserted. It is valid until the
// Memory changes or View is called.
type Slot struct {
	// Value is the key's value, if Exists is set. It points into the engine's memory, which later changes may
	// overwrite. Use Memory.Keep to retain it.
	Value  []byte
	Exists bool

	block    block
	from, to int // byte offsets of the key's entry in block.entries(); equal if the key is missing
}

// Find locates a key. The caller can read the value in the result, and then pass the result to Fill or Clear, so that a
// read and a change need only one search.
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

// isNearRecent reports whether it is worth looking for a key in m.recent before searching the tree. That is so if the
// key is not below the block's lower bound, and has the same first byte, which is the id of a table.
func (m *Memory) isNearRecent(key []byte) bool {
	at := blockAt(key)
	return at.head>>56 == m.recent.head>>56 && !lessBlock(at, m.recent)
}

// Keep makes part, a subslice of s.Value, safe to use after later changes of the engine. If a copy is needed, Keep
// makes it in the buffer spare if it fits.
func (m *Memory) Keep(s *Slot, part, spare []byte) []byte { return m.detach(s.block, part, spare) }

// Fill stores a key with a new value of the given size, at the place s that Find has returned for that key. It returns
// the memory of the value, which the caller must write before any other use of the engine.
func (m *Memory) Fill(s *Slot, key []byte, size int) (value []byte) {
	b, from, to := s.block, s.from, s.to
	switch entries := b.entries(); {
	case from < len(entries):
	case size > blockBytesMax: // with this bound, no lower key can enter the block and cause a copy of the value
		b, from, to = blockAt(key), 0, 0
	case from > blockBytesMax: // do not copy a large neighbour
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

// Clear removes the key for which Find has returned s. It does nothing if the key does not exist.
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

// resize replaces the bytes [from, to) of a block's entries with a gap of n bytes, for the caller to fill. It changes
// the block in place if it can. Otherwise it returns a new block and sets isNew, and the caller must pass that block to
// store.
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

// newBlock allocates a block whose entries take size bytes. A block above blockBytesMax gets generation 0, so that it
// is never changed in place and its large value can be read without a copy.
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
