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
	// Swap stores a value, and returns the value that it replaces. The engine may copy the old value into the buffer
	// spare, to avoid an allocation. The buffer may be nil.
	Swap(key, value, spare []byte) (old []byte, existed bool)
	// Take removes a key, and returns the value that the key had. It may use the buffer spare as Swap does.
	Take(key, spare []byte) (old []byte, existed bool)
	// Set stores a value.
	Set(key, value []byte)
	// Insert stores a value under a key that must not exist yet. An engine on disk uses that knowledge: if the key is
	// deleted soon, neither change has to reach the disk.
	Insert(key, value []byte)
	// Delete removes a key.
	Delete(key []byte)
	// Discard removes all keys that begin with prefix. The engine may delete them in the background, so the caller must
	// never read or write such keys again. Views that were taken earlier can still read them.
	Discard(prefix []byte)
	// Commit marks the end of the changes of one log entry. An engine that is reopened, for example after a crash, must
	// hold the state at one of these marks, never a part of an entry.
	Commit()
	// View returns the present state in constant time. Later changes do not show in it, and it may be
	// read while the engine changes.
	View() View
}

// View is the state of an engine at one moment.
type View interface {
	Source
	// Close releases the old data that the engine keeps only for this view. The view must not be used afterwards.
	Close()
}
