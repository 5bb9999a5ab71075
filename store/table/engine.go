package table

// Source reads an ordered set of keys and values. The slices that it returns are immutable, and
// the caller may keep them. It cannot fail: an engine that cannot read must stop the node (D7).
type Source interface {
	// Get returns the value of a key, and whether the key exists.
	Get(key []byte) (value []byte, ok bool)
	// Scan calls yield for each key in [from, to), in ascending order, until yield returns false. A nil to is
	// no bound. yield must not change the engine.
	Scan(from, to []byte, yield func(key, value []byte) bool)
}

// Engine stores all tables. Reads and View may run concurrently with each other, but not with a
// change. An engine copies the keys and values that it is given.
//
// Only Swap and Take read what they replace, which may cost a read from disk.
type Engine interface {
	Source
	// Swap stores a value, and returns the value that it replaces. That may be a copy in the memory of spare, which
	// may be nil.
	Swap(key, value, spare []byte) (old []byte, existed bool)
	// Take removes a key, and returns its value like Swap.
	Take(key, spare []byte) (old []byte, existed bool)
	// Set stores a value.
	Set(key, value []byte)
	// Insert is Set for a key that does not exist. If the key is deleted soon, it need not reach the disk.
	Insert(key, value []byte)
	// Delete removes a key.
	Delete(key []byte)
	// Discard removes all keys that begin with prefix, now or later. They must not be used again, except in
	// earlier views.
	Discard(prefix []byte)
	// Commit ends the changes of one log entry. An engine that is opened again must hold the state
	// at one of its commits.
	Commit()
	// View returns the present state in constant time. Later changes do not show in it, and it may be
	// read while the engine changes.
	View() View
}

// View is the state of an engine at one moment.
type View interface {
	Source
	// Close frees what only the view needs. The view must not be used afterwards.
	Close()
}
