package table

import (
	"bytes"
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
func (t blocks) Scan(from []byte, yield func(key, value []byte) bool) {
	t.scan(from, noGeneration, yield)
}

// scan yields copies of the entries in the blocks of a generation, and all other entries themselves.
func (t blocks) scan(from []byte, changing uint64, yield func(key, value []byte) bool) {
	visit := func(b block, entries []byte) bool {
		for len(entries) > 0 {
			key, value, rest := cutEntry(entries)
			if b.generation == changing {
				key, value, _ = cutEntry(bytes.Clone(entries[:len(entries)-len(rest)]))
			}
			if entries = rest; !yield(key, value) {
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

// Release implements View. It frees only values that have a block of their own.
func (t blocks) Release(key []byte) {
	b := t.blockOf(key)
	if from, to, _ := find(b.entries(), key); to > from && to-from == len(b.entries()) {
		t.tree.Delete(b)
	}
}

// Get implements Source.
func (m *Memory) Get(key []byte) ([]byte, bool) {
	b := m.blockOf(key)
	from, to, value := find(b.entries(), key)
	return m.detach(b, value, nil), to > from
}

// detach returns a part of a block or, if the block may change, a copy that may lie in spare.
func (m *Memory) detach(b block, part, spare []byte) []byte {
	if b.generation == m.generation.Load() {
		return append(spare[:0], part...)
	}
	return part
}

// Scan implements Source.
func (m *Memory) Scan(from []byte, yield func(key, value []byte) bool) {
	m.scan(from, m.generation.Load(), yield)
}

// Set implements Engine.
func (m *Memory) Set(key, value, spare []byte) (old []byte, existed bool) {
	b := m.blockOf(key)
	entries := b.entries()
	from, to, old := find(entries, key)
	old, existed = m.detach(b, old, spare), to > from
	if from == len(entries) && from > blockBytesMax { // do not copy a large neighbour
		last, _, _ := cutEntry(entries)
		b, from, to = blockAt(boundBetween(last, key)), 0, 0
	}
	b, gap, isNew := m.resize(b, from, to, entrySize(key, value))
	if appendBytes(appendBytes(gap[:0], key), value); isNew {
		m.store(b)
	}
	return old, existed
}

// Delete implements Engine.
func (m *Memory) Delete(key, spare []byte) (old []byte, existed bool) {
	b := m.blockOf(key)
	from, to, old := find(b.entries(), key)
	switch old = m.detach(b, old, spare); {
	case from == to:
	case to-from == len(b.entries()):
		m.tree.Delete(b)
	default:
		if b, _, isNew := m.resize(b, from, to, 0); isNew {
			m.store(b)
		}
	}
	return old, to > from
}

// resize replaces a range of a block's entries by a gap of n bytes, which the caller fills. If the block cannot be
// changed in place it returns a new one, which the caller stores.
func (m *Memory) resize(b block, from, to, n int) (_ block, gap []byte, isNew bool) {
	old := b.entries()
	size := len(old) - (to - from) + n
	if slack := cap(old) - size; b.generation != m.generation.Load() || size > blockBytesMax || slack < 0 || slack > slackMax {
		b, isNew = m.newBlock(b.bound(), size), true
		copy(b.entries(), old[:from])
	}
	entries := b.setSize(size)
	if isNew || n != to-from {
		copy(entries[from+n:], old[to:])
	}
	return b, entries[from : from+n], isNew
}

// newBlock returns a block with room for entries of the given size. A large one is never changed in place, so that its
// value can be read without a copy.
func (m *Memory) newBlock(bound []byte, size int) block {
	b := blockAt(bound)
	b.data = append([]byte(nil), make([]byte, len(bound)+sizeBytes+size)...) // with the rest of its size class
	b.data = b.data[:cap(b.data)]
	copy(b.data, bound)
	if b.setSize(size); size <= blockBytesMax {
		b.generation = m.generation.Load()
	}
	return b
}

// store adds or replaces a block. It splits a block that is too large near its middle.
func (m *Memory) store(b block) {
	entries := b.entries()
	last, _, rest := cutEntry(entries)
	if len(entries) <= blockBytesMax || len(rest) == 0 {
		m.tree.Set(b)
		return
	}
	next, _, after := cutEntry(rest)
	for len(after) >= len(entries)/2 {
		last, rest = next, after
		next, _, after = cutEntry(rest)
	}
	lower, upper := m.newBlock(b.bound(), len(entries)-len(rest)), m.newBlock(boundBetween(last, next), len(rest))
	copy(lower.entries(), entries)
	copy(upper.entries(), rest)
	m.store(lower)
	m.store(upper)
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
