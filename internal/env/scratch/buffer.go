// Package scratch keeps buffers for reuse, without letting one large message pin its memory.
package scratch

import "weak"

// keepBytes is the capacity up to which a buffer outlives garbage collections.
const keepBytes = 64 << 10

// Buffer holds a byte slice between two uses. The garbage collector may take a large one, so a run of large messages
// allocates once in each of its cycles, and an idle owner keeps little. The zero value is empty. A Buffer is not safe for
// concurrent use.
type Buffer struct {
	small []byte
	large weak.Pointer[[]byte]
}

// Take returns an empty slice to append to. It shares its memory with the results of earlier calls.
func (b *Buffer) Take() []byte {
	if large := b.large.Value(); large != nil {
		return (*large)[:0]
	}
	return b.small[:0]
}

// Keep offers the memory of a slice that has grown from Take's result to the next Take.
func (b *Buffer) Keep(grown []byte) {
	if cap(grown) <= keepBytes {
		b.small, b.large = grown, weak.Pointer[[]byte]{}
	} else if large := b.large.Value(); large != nil {
		*large = grown
	} else {
		b.large = weak.Make(new(grown))
	}
}
