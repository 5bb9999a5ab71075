package table

import (
	"bytes"
	"encoding/binary"
	"sync"

	"github.com/tidwall/btree"
)

// blockBytesMax bounds a block that has more than one entry. Each change copies its block.
const blockBytesMax = 512

// Memory is an Engine in memory. It packs neighbouring entries into immutable blocks, because most
// rows are smaller than the bookkeeping of a B-tree item, and the garbage collector visits each object.
type Memory struct {
	blocks
	hint   btree.PathHint // of the last change
	viewMu sync.Mutex     // View marks the tree as shared, and may run concurrently with itself
}

// NewMemory returns an empty engine.
func NewMemory() *Memory {
	return &Memory{blocks: blocks{btree.NewBTreeGOptions(lessBlock, btree.Options{NoLocks: true, Degree: 16})}}
}

// block holds the entries from its lower bound up to the bound of the next block.
type block struct {
	head uint64 // the first eight bytes of the bound, which decide most comparisons
	// data is the bound, followed by the entries. An entry is a key and a value, each after its length.
	data     []byte
	boundLen int
}

// blockAt returns a block without entries.
func blockAt(bound []byte) block {
	var head [8]byte
	copy(head[:], bound)
	return block{binary.BigEndian.Uint64(head[:]), bound, len(bound)}
}

func (b block) bound() []byte   { return b.data[:b.boundLen] }
func (b block) entries() []byte { return b.data[b.boundLen:] }

func lessBlock(a, b block) bool {
	if a.head != b.head {
		return a.head < b.head
	}
	return bytes.Compare(a.bound(), b.bound()) < 0
}

// cutEntry splits the first entry from entries, which is not empty.
func cutEntry(entries []byte) (key, value, rest []byte) {
	key, rest = cutBytes(entries)
	value, rest = cutBytes(rest)
	return key, value, rest
}

func cutBytes(b []byte) (field, rest []byte) {
	size, n := uint64(b[0]), 1
	if size >= 0x80 {
		size, n = binary.Uvarint(b)
	}
	end := n + int(size)
	return b[n:end:end], b[end:]
}

func appendBytes(b, field []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(field))), field...)
}

// find returns the range of data that the entry of key occupies. If there is no such entry, the range is
// empty, and lies where the entry belongs.
func (b block) find(key []byte) (from, to int, value []byte) {
	for rest := b.entries(); len(rest) > 0; {
		from = len(b.data) - len(rest)
		var k []byte
		k, value, rest = cutEntry(rest)
		switch order := bytes.Compare(k, key); {
		case order == 0:
			return from, len(b.data) - len(rest), value
		case order > 0:
			return from, from, nil
		}
	}
	return len(b.data), len(b.data), nil
}

// blocks is the readable part of a Memory, and its View.
type blocks struct{ tree *btree.BTreeG[block] }

// blockOf returns the block in which key belongs. Below the first block that is an empty one.
func (t blocks) blockOf(key []byte, hint *btree.PathHint) (found block) {
	t.tree.DescendHint(blockAt(key), func(b block) bool {
		found = b
		return false
	}, hint)
	return found
}

// Get implements Source.
func (t blocks) Get(key []byte) ([]byte, bool) {
	from, to, value := t.blockOf(key, nil).find(key)
	return value, to > from
}

// Scan implements Source.
func (t blocks) Scan(from []byte, yield func(key, value []byte) bool) {
	visit := func(rest []byte) bool {
		for len(rest) > 0 {
			var key, value []byte
			if key, value, rest = cutEntry(rest); !yield(key, value) {
				return false
			}
		}
		return true
	}
	first := t.blockOf(from, nil)
	if start, _, _ := first.find(from); visit(first.data[start:]) {
		t.tree.Ascend(first, func(b block) bool { return !lessBlock(first, b) || visit(b.entries()) })
	}
}

// Release implements View. It frees only values that have a block of their own.
func (t blocks) Release(key []byte) {
	b := t.blockOf(key, nil)
	if from, to, _ := b.find(key); from == b.boundLen && to == len(b.data) && to > from {
		t.tree.Delete(b)
	}
}

// Set implements Engine.
func (m *Memory) Set(key, value []byte) (old []byte, existed bool) {
	b := m.blockOf(key, &m.hint)
	from, to, old := b.find(key)
	existed = to > from
	if from == len(b.data) && len(b.entries()) > blockBytesMax { // do not copy a large neighbour
		last, _, _ := cutEntry(b.entries())
		b = blockAt(boundBetween(last, key))
		from, to = b.boundLen, b.boundLen
	}
	data := make([]byte, 0, len(b.data)-(to-from)+len(key)+len(value)+uvarintLen(len(key))+uvarintLen(len(value)))
	data = appendBytes(appendBytes(append(data, b.data[:from]...), key), value)
	b.data = append(data, b.data[to:]...)
	m.store(b)
	return old, existed
}

func uvarintLen(n int) (size int) {
	for size = 1; n >= 0x80; n >>= 7 {
		size++
	}
	return size
}

// boundBetween returns the shortest key that is above low and not above high.
func boundBetween(low, high []byte) []byte {
	n := 0
	for n < len(low) && low[n] == high[n] {
		n++
	}
	return high[:n+1]
}

// store adds or replaces a block. It splits a block that is too large near its middle.
func (m *Memory) store(b block) {
	entries := b.entries()
	if len(entries) <= blockBytesMax {
		m.tree.SetHint(b, &m.hint)
		return
	}
	last, _, rest := cutEntry(entries)
	if len(rest) == 0 {
		m.tree.SetHint(b, &m.hint)
		return
	}
	next, _, after := cutEntry(rest)
	for len(after) >= len(entries)/2 {
		last, rest = next, after
		next, _, after = cutEntry(rest)
	}
	upper := blockAt(boundBetween(last, next))
	upper.data = join(upper.data, rest)
	b.data = join(b.data[:len(b.data)-len(rest)], nil)
	m.store(b)
	m.store(upper)
}

// join returns a and b in a new slice without spare capacity.
func join(a, b []byte) []byte { return append(append(make([]byte, 0, len(a)+len(b)), a...), b...) }

// Delete implements Engine.
func (m *Memory) Delete(key []byte) (old []byte, existed bool) {
	b := m.blockOf(key, &m.hint)
	from, to, old := b.find(key)
	switch {
	case from == to:
	case to-from == len(b.entries()):
		m.tree.DeleteHint(b, &m.hint)
	default:
		b.data = join(b.data[:from], b.data[to:])
		m.tree.SetHint(b, &m.hint)
	}
	return old, to > from
}

// Commit implements Engine.
func (m *Memory) Commit() {}

// View implements Engine.
func (m *Memory) View() View {
	m.viewMu.Lock()
	defer m.viewMu.Unlock()
	return blocks{m.tree.Copy()}
}
