package database

import (
	"bytes"

	"github.com/baton-cluster/baton/store/table"
)

// The first byte of a value in a layer.
const (
	tagDeleted  = iota
	tagSet      // the layers below may have the key too
	tagInserted // they do not, so its deletion leaves no trace
)

// rowOverheadBytes is the memory that a row of a layer takes beside its key and value.
const rowOverheadBytes = 16

// layer holds the changes between two write-backs.
type layer struct {
	rows      *table.Memory
	discarded [][]byte // prefixes
	bytes     int

	// These are set when the layer is frozen.
	frozenRows table.Source
	checkpoint *PendingCheckpoint // of the state with this layer; may be nil
	erased     uint64             // the mark of the erasure that the checkpoint completes, or 0
	written    chan struct{}      // closed when pebble has the layer

	// renewed is the instance that the erasure has opened. It is set before written is closed.
	renewed *instance
}

// put sets the key of a slot. isNew is set if the key does not exist.
func (l *layer) put(at *table.Slot, key, value []byte, isNew bool) {
	tag := byte(tagSet)
	isInserted := isNew
	if at.Exists {
		isInserted = at.Value[0] == tagInserted
	}
	if isInserted {
		tag = tagInserted
	}
	l.fill(at, key, tag, value)
}

func (l *layer) remove(at *table.Slot, key []byte) {
	if at.Exists && at.Value[0] == tagInserted {
		l.bytes -= len(key) + len(at.Value) + rowOverheadBytes
		l.rows.Clear(at)
	} else {
		l.fill(at, key, tagDeleted, nil)
	}
}

func (l *layer) fill(at *table.Slot, key []byte, tag byte, value []byte) {
	l.bytes += 1 + len(value) - len(at.Value)
	if !at.Exists {
		l.bytes += len(key) + rowOverheadBytes
	}
	buf := l.rows.Fill(at, key, 1+len(value))
	buf[0] = tag
	copy(buf[1:], value)
}

func (l *layer) discard(prefix []byte) {
	l.rows.Discard(prefix)
	l.discarded, l.bytes = append(l.discarded, bytes.Clone(prefix)), l.bytes+len(prefix)+rowOverheadBytes
}

// findInLayers returns what the first layer that has a key says of it.
func findInLayers(layers []table.Source, key []byte) (value []byte, exists, found bool) {
	for _, rows := range layers {
		if value, ok := rows.Get(key); ok {
			return value[1:], value[0] != tagDeleted, true
		}
	}
	return nil, false, false
}
