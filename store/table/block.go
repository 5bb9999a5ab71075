package table

import (
	"bytes"
	"encoding/binary"
	"math"
)

// block holds the entries of a Memory from its lower bound up to the bound of the next block.
type block struct {
	head uint64 // the first eight bytes of the bound, which decide most comparisons
	// data is the bound, the size of the entries, the entries, and unused room. An entry is a key and a value, each after
	// its length. The size lies here so that a change in place need not touch the tree.
	data       []byte
	boundLen   int
	generation uint64 // see Memory; 0 if the block is never changed in place
}

const (
	sizeBytes = 4
	// noGeneration is the generation of no block.
	noGeneration = math.MaxUint64
)

// blockAt returns a block without entries.
func blockAt(bound []byte) block {
	var head [8]byte
	copy(head[:], bound)
	return block{head: binary.BigEndian.Uint64(head[:]), data: bound, boundLen: len(bound)}
}

func lessBlock(a, b block) bool {
	if a.head != b.head {
		return a.head < b.head
	}
	return bytes.Compare(a.bound(), b.bound()) < 0
}

func (b block) bound() []byte { return b.data[:b.boundLen] }

// entries returns the block's entries. Their capacity includes the unused room.
func (b block) entries() []byte {
	if len(b.data) == b.boundLen {
		return nil
	}
	return b.data[b.boundLen+sizeBytes:][:binary.LittleEndian.Uint32(b.data[b.boundLen:])]
}

// setSize sets the size of the block's entries, and returns them.
func (b block) setSize(size int) []byte {
	binary.LittleEndian.PutUint32(b.data[b.boundLen:], uint32(size))
	return b.entries()
}

// find returns the range of entries that the entry of key occupies. If there is no such entry, the range is empty, and
// lies where the entry belongs.
func find(entries, key []byte) (from, to int, value []byte) {
	for ; from < len(entries); from = to {
		keyAt, keyEnd := fieldAt(entries, from)
		valueAt, end := fieldAt(entries, keyEnd)
		to = end
		switch order := compareShort(entries[keyAt:keyEnd], key); {
		case order == 0:
			return from, to, entries[valueAt:to:to]
		case order > 0:
			return from, from, nil
		}
	}
	return from, from, nil
}

// compareShort is like bytes.Compare, without the cost of a call, which exceeds that of comparing a few bytes.
func compareShort(a, b []byte) int {
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return int(a[i]) - int(b[i])
		}
	}
	return len(a) - len(b)
}

// fieldAt returns the range of the key or value whose length begins at the offset at.
func fieldAt(entries []byte, at int) (from, to int) {
	size := 0
	for shift := 0; ; shift += 7 {
		b := entries[at]
		at, size = at+1, size|int(b&0x7f)<<shift
		if b < 0x80 {
			return at, at + size
		}
	}
}

// cutEntry splits the first entry from entries, which is not empty.
func cutEntry(entries []byte) (key, value, rest []byte) {
	keyAt, keyEnd := fieldAt(entries, 0)
	valueAt, end := fieldAt(entries, keyEnd)
	return entries[keyAt:keyEnd:keyEnd], entries[valueAt:end:end], entries[end:]
}

func appendBytes(b, field []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(field))), field...)
}

func uvarintLen(n int) (size int) {
	for size = 1; n >= 0x80; n >>= 7 {
		size++
	}
	return size
}
