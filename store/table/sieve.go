package table

// sieve is an in-memory Engine that discards the writes to some tables. forgets is indexed by the first byte of a key,
// which is the id of a table, an index or a sum.
type sieve struct {
	*Memory
	forgets [256]bool
}

// NewSieve returns an in-memory engine that discards most of what is written to it: all rows in spaces, the expiry
// index, and the tables, indexes and sums with the given ids. With such an engine a Loader can verify a snapshot that
// would not fit in memory.
func NewSieve(ids ...byte) Engine {
	s := &sieve{Memory: NewMemory()}
	for _, id := range append(ids, expiryID, spacesID) {
		s.forgets[id] = true
	}
	return s
}

func (s *sieve) Swap(key, value, spare []byte) ([]byte, bool) {
	if s.forgets[key[0]] {
		return nil, false
	}
	return s.Memory.Swap(key, value, spare)
}

func (s *sieve) Set(key, value []byte)    { s.Swap(key, value, nil) }
func (s *sieve) Insert(key, value []byte) { s.Swap(key, value, nil) }

// IDs returns the ids of the table and of its indexes.
func (t *Table[V]) IDs() []byte {
	ids := []byte{t.ID}
	for _, x := range t.Indexes {
		ids = append(ids, x.ID)
	}
	return ids
}
