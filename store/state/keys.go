package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// entry is one key and value of a session's state, or one item of a collection.
type entry struct {
	key   string
	value []byte
}

// KeysID is the id of the table of the sessions' keys.
const KeysID = 20

var entries = table.Declare(&table.Table[entry]{
	ID: KeysID, Name: "keys", InSpace: true,
	Key: func(k table.Key, e *entry) table.Key { return k.Tail(e.key) },
	Code: func(e *entry, c *table.Coder) {
		if key, ok := c.Decoding(); ok {
			e.key = string(key)
		}
		c.Bytes(&e.value)
	},
	Charge: (*entry).size,
})

// EntryBytes returns the bytes that a key and its value count towards wire.StateBytesMax and the disk budget. The
// overhead covers the bookkeeping of small entries.
func EntryBytes(key string, value []byte) int { return len(key) + len(value) + wire.EntryOverheadBytes }

// size returns the bytes that the entry counts against the budgets (see EntryBytes), or 0 if e is nil.
func (e *entry) size() int {
	if e == nil {
		return 0
	}
	return EntryBytes(e.key, e.value)
}

// KeyBytes returns the bytes that a session's key and its current value count against the budgets, or 0 if the session
// has no such key.
func (r *Reader) KeyBytes(s *Session, key string) int {
	return entries.In(&s.Rows).Get(r, table.Key(key)).size()
}

// KeysOf returns the keys of a session. They may be read only as long as r.
func (r *Reader) KeysOf(s *Session) Ordered { return storedEntries{entries.In(&s.Rows), r} }

// ChangeKey sets or deletes a key of a session.
func (tx *Tx) ChangeKey(s *Session, c *wire.Change) {
	e := &tx.buffers.entry
	*e = entry{c.GetKey(), c.GetValue()}
	if c.GetDelete() {
		s.stateBytes -= entries.In(&s.Rows).Delete(tx, e).size()
	} else {
		s.stateBytes += e.size() - entries.In(&s.Rows).Put(tx, e).size()
	}
}
