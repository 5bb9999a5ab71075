package table

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
)

// block is one item of a Memory's B-tree. It packs the sorted keys and values from its lower bound up to the bound of
// the next block into one allocation. The struct has only four words, so that the tree passes two blocks to lessBlock
// in registers.
type block struct {
	head uint64 // the first eight bytes of bound, as a number; see headOf
	// bound is the lowest key that may lie in the block. The rest of the block is stored behind it, in the capacity of
	// the slice: the generation (see Memory), the total size of the entries, the entries, and unused bytes. An entry is
	// a key and a value, each preceded by its length. The size is stored there, not in this struct, so that a change in
	// place need not update the tree.
	bound []byte
}

const (
	generationBytes = 8
	sizeBytes       = 4
	headerBytes     = generationBytes + sizeBytes
	// noGeneration is a value that no block has as its generation. A scan passes it to say that no block can change.
	noGeneration = math.MaxUint64
)

// blockAt returns a block that has only a lower bound, and no entries. It allocates nothing, and serves as a search key
// for the tree.
func blockAt(bound []byte) block { return block{headOf(bound), slices.Clip(bound)} }

// allocateBlock returns a new block with the given lower bound and generation, whose entries take size bytes. The
// caller writes the entries.
func allocateBlock(bound []byte, size int, generation uint64) block {
	data := append([]byte(nil), make([]byte, len(bound)+headerBytes+size)...) // append rounds the capacity up
	b := block{headOf(bound), data[:copy(data, bound)]}
	binary.LittleEndian.PutUint64(b.rest(), generation)
	b.setSize(size)
	return b
}

// headOf returns the first eight bytes of a key as a big-endian number, padded with zeros. If these numbers differ for
// two keys, they have the order of the keys, so most comparisons need not look at the keys themselves.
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

// rest returns the part of the block's allocation that follows the lower bound: the generation, the size, the entries
// and the unused bytes. It is empty for a block that blockAt has returned.
func (b block) rest() []byte { return b.bound[len(b.bound):cap(b.bound)] }

// generation returns the value that Memory.generation had when the block was allocated. The block may be changed in
// place only while the two are equal. The result is 0 for a block that is never changed in place.
func (b block) generation() uint64 {
	if rest := b.rest(); len(rest) >= headerBytes {
		return binary.LittleEndian.Uint64(rest)
	}
	return 0
}

// entries returns the block's packed keys and values. The capacity of the slice includes the block's unused bytes.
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

// find searches the packed entries of a block for a key. It returns the byte offsets [from, to) of the key's entry, and
// its value. If the key is missing, from equals to, and is the offset at which the entry would be inserted.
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

// skipBelow skips the packed entries whose keys begin with eight bytes that are lower than head (see headOf). It
// returns the byte offset of the first other entry, or len(entries).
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

// fieldAt decodes the length prefix at the given offset of a block's packed entries. It returns the byte offsets [from,
// to) of the key or value that follows the prefix.
func fieldAt(entries []byte, at int) (from, to int) {
	size := int(entries[at])
	for shift := uint(7); entries[at] >= 0x80; shift += 7 {
		at++
		size += (int(entries[at]) - 1) << (shift % 64) // the -1 cancels the previous byte's continuation bit
	}
	return at + 1, at + 1 + size
}

// cutEntry returns the key and the value of the first packed entry, and the entries after it. There must be at least
// one entry.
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
