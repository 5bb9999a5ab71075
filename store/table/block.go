package table

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
)

// block holds the entries of a Memory from its lower bound up to the bound of the next block. It has only four words, so
// that the tree passes two blocks to lessBlock in registers.
type block struct {
	head uint64 // headOf the bound
	// The capacity of bound holds the block's generation, the size of its entries, the entries, and unused room. An entry
	// is a key and a value, each after its length. The size lies here so that a change in place need not touch the tree.
	bound []byte
}

const (
	generationBytes = 8
	sizeBytes       = 4
	headerBytes     = generationBytes + sizeBytes
	// noGeneration is the generation of no block.
	noGeneration = math.MaxUint64
)

// blockAt returns a block without entries.
func blockAt(bound []byte) block { return block{headOf(bound), slices.Clip(bound)} }

// allocateBlock returns a block with room for entries of the given size.
func allocateBlock(bound []byte, size int, generation uint64) block {
	data := append([]byte(nil), make([]byte, len(bound)+headerBytes+size)...) // with the rest of its size class
	b := block{headOf(bound), data[:copy(data, bound)]}
	binary.LittleEndian.PutUint64(b.rest(), generation)
	b.setSize(size)
	return b
}

// headOf returns the first eight bytes of a key as a number. Keys with different heads sort like them, and that decides
// most comparisons.
func headOf(key []byte) (head uint64) {
	if len(key) >= 8 {
		return binary.BigEndian.Uint64(key)
	}
	for i, b := range key {
		head |= uint64(b) << (56 - 8*uint(i))
	}
	return head
}

func lessBlock(a, b block) bool {
	if a.head != b.head {
		return a.head < b.head
	}
	return bytes.Compare(a.bound, b.bound) < 0
}

// rest returns the bytes that follow the bound. There are none in a block from blockAt.
func (b block) rest() []byte { return b.bound[len(b.bound):cap(b.bound)] }

// generation returns the block's generation (see Memory), or 0 if the block is never changed in place.
func (b block) generation() uint64 {
	if rest := b.rest(); len(rest) >= headerBytes {
		return binary.LittleEndian.Uint64(rest)
	}
	return 0
}

// entries returns the block's entries. Their capacity includes the unused room.
func (b block) entries() []byte {
	if rest := b.rest(); len(rest) >= headerBytes {
		return rest[headerBytes:][:binary.LittleEndian.Uint32(rest[generationBytes:])]
	}
	return nil
}

// setSize sets the size of the block's entries.
func (b block) setSize(size int) {
	binary.LittleEndian.PutUint32(b.rest()[generationBytes:], uint32(size))
}

// find returns the range of entries that the entry of key occupies. If there is no such entry, the range is empty, and
// lies where the entry belongs.
func find(entries, key []byte) (from, to int, value []byte) {
	head := headOf(key)
	for from = skipBelow(entries, head); from < len(entries); from = to {
		keyAt, keyEnd := fieldAt(entries, from)
		valueAt, end := fieldAt(entries, keyEnd)
		to = end
		switch order := bytes.Compare(entries[keyAt:keyEnd], key); {
		case order == 0:
			return from, to, entries[valueAt:to:to]
		case order > 0:
			return from, from, nil
		}
	}
	return from, from, nil
}

// skipBelow returns the offset of the first entry whose key does not have a lower head.
func skipBelow(entries []byte, head uint64) (at int) {
	for at < len(entries) {
		keyAt, keyEnd := fieldAt(entries, at)
		if headOf(entries[keyAt:keyEnd]) >= head {
			break
		}
		_, at = fieldAt(entries, keyEnd)
	}
	return at
}

// fieldAt returns the range of the key or value whose length begins at the offset at.
func fieldAt(entries []byte, at int) (from, to int) {
	size := int(entries[at])
	for shift := uint(7); entries[at] >= 0x80; shift += 7 {
		at++
		size += (int(entries[at]) - 1) << (shift % 64) // the 1 takes out the former byte's highest bit
	}
	return at + 1, at + 1 + size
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
