package table

// sieve is an engine in memory that forgets some rows at once.
type sieve struct {
	*Memory
	forgets [256]bool
}

// NewSieve returns an engine in memory that keeps no row in a space, no expiry, and nothing of the tables, indexes and
// sums with the given ids. A Loader can check a snapshot of any size on it.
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
