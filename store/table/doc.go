// Package table stores typed tables in an ordered key-value store, the [Engine]. It is not a stable API.
//
// A [Table] is declared once, with its key, its encoding, its expiry, its indexes and sums, and its charge: the bytes
// that a row counts against the cluster's storage budgets. Everything else follows from the declaration. [Table.Put]
// and [Table.Delete] update the state hash, the byte count, the indexes and the sums. [Sweep] removes expired rows.
// [Reader.Export] and [Loader] write and read snapshots.
//
// The rows of a session lie in a [Space], which is a range of keys with its own hash and byte count. A Space is a field
// of a top-level row, called its holder. A space is dropped in constant time, and is copied to another cell in pages.
//
// The first byte of a key in the engine says what the key belongs to:
//
//	0                       the totals: hash, bytes, and the number of the last space
//	2  table  time  row     the expiry index
//	3  space  table  key    a row in a space
//	id key                  a top-level row, an entry of an index, or a sum
//
// Only rows are hashed and exported. Indexes and sums derive from them.
//
// The package uses no clock, no randomness and no map order, and starts no goroutine.
package table
