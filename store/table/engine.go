package table

// Source reads an ordered set of keys and values. The slices that it returns are immutable, and
// the caller may keep them. It cannot fail: an engine that cannot read must stop the node.
type Source interface {
	// Get returns the value of a key, and whether the key exists.
	Get(key []byte) (value []byte, ok bool)
	// Scan calls yield for each key at or after from, in ascending order, until yield returns false.
	// yield must not change the engine.
	Scan(from []byte, yield func(key, value []byte) bool)
}

// Engine stores all tables. Reads and View may run concurrently with each other, but not with a
// change. An engine copies the keys and values that it is given.
type Engine interface {
	Source
	// Set stores a value, and returns the value that it replaces. That may be a copy in the memory of spare, which
	// may be nil.
	Set(key, value, spare []byte) (old []byte, existed bool)
	// Delete removes a key, and returns its value like Set.
	Delete(key, spare []byte) (old []byte, existed bool)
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
	// Release tells the view that a key will not be read again, so that its value may be freed. It
	// must not run concurrently with another method of the view.
	Release(key []byte)
}
