// Package table keeps declared tables on an ordered engine. It is not a stable API.
//
// A [Table] is declared once, with its key, its encoding, its charge against the byte budget, its
// expiry, and its indexes and sums. Everything else follows from the declaration: [Table.Put] and
// [Table.Delete] keep the state hash, the byte count, the indexes and the sums; [Sweep] removes
// expired rows; [Reader.Export] and [Loader] write and read snapshots.
//
// The rows of a session lie in a [Space]: a range of keys with its own hash and byte count, which a
// row of another table holds. A space is dropped in constant time, and is copied to another cell in
// pages.
//
// The first byte of a key in the engine says what the key belongs to:
//
//	0                       the totals: hash, bytes, and the last space
//	2  table  time  row     the expiry index
//	3  space  table  key    a row in a space
//	id key                  a row of a table, an entry of an index, or a sum
//
// Only rows are hashed and exported. Indexes and sums derive from them.
//
// The package uses no clock, no randomness and no map order, and starts no goroutine.
package table
