// Package storetest has a second engine for the store, and a decoded copy of its tables. It is for tests only.
package storetest

import (
	"sync"
	"sync/atomic"

	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/store/table"
)

// Engine is a table.Engine that behaves like one on disk. It shares no memory with its callers, and only its
// commits outlast Reopen. It counts the entries that are read.
type Engine struct {
	source
	committed *btree.Map[string, string]
	copyMu    sync.Mutex // copying a map changes it
}

// NewEngine returns an empty engine. onRead, which may be nil, is called with the key of each entry that is read from
// the engine or from a view. It may block.
func NewEngine(onRead func(key []byte)) *Engine {
	return &Engine{source: source{new(btree.Map[string, string]), new(atomic.Int64), onRead}, committed: new(btree.Map[string, string])}
}

// Reopen returns an engine with the state at the last commit, which has not been read yet.
func (e *Engine) Reopen() *Engine {
	return &Engine{source: source{e.committed.Copy(), new(atomic.Int64), e.onRead}, committed: e.committed}
}

// Reads returns the number of entries that the engine and its views have returned. A missing key counts as one.
func (e *Engine) Reads() int { return int(e.reads.Load()) }

// Set implements table.Engine.
func (e *Engine) Set(key, value, spare []byte) ([]byte, bool) {
	old, existed := e.entries.Set(string(key), string(value))
	return append(spare[:0], old...), existed
}

// Delete implements table.Engine.
func (e *Engine) Delete(key, spare []byte) ([]byte, bool) {
	old, existed := e.entries.Delete(string(key))
	return append(spare[:0], old...), existed
}

// Commit implements table.Engine.
func (e *Engine) Commit() { e.committed = e.entries.Copy() }

// View implements table.Engine.
func (e *Engine) View() table.View {
	e.copyMu.Lock()
	defer e.copyMu.Unlock()
	return source{e.entries.Copy(), e.reads, e.onRead}
}

// source is the readable part of an Engine, and its View.
type source struct {
	entries *btree.Map[string, string]
	reads   *atomic.Int64
	onRead  func(key []byte)
}

func (s source) noteRead(key []byte) {
	if s.reads.Add(1); s.onRead != nil {
		s.onRead(key)
	}
}

// Get implements table.Source.
func (s source) Get(key []byte) ([]byte, bool) {
	s.noteRead(key)
	value, ok := s.entries.Get(string(key))
	return []byte(value), ok
}

// Scan implements table.Source.
func (s source) Scan(from []byte, yield func(key, value []byte) bool) {
	s.entries.Ascend(string(from), func(key, value string) bool {
		s.noteRead([]byte(key))
		return yield([]byte(key), []byte(value))
	})
}

// Release implements table.View.
func (s source) Release(key []byte) { s.entries.Delete(string(key)) }

// The first bytes of some keys; see package table.
const (
	garbageID = 1
	spacesID  = 3
)

// TableOf returns the id of the table, index or sum to which a key of an engine belongs.
func TableOf(key []byte) byte {
	if len(key) > 0 && key[0] == spacesID {
		_, key = table.Key(key[1:]).CutUint()
	}
	if len(key) == 0 {
		return 0
	}
	return key[0]
}

// Entries returns the keys and values of an engine in order. It omits the rows that wait for their deletion.
func Entries(e table.Source) (list []table.Row) {
	dropped := map[uint64]bool{}
	e.Scan(nil, func(key, value []byte) bool {
		space, _ := table.Key(key[1:]).CutUint()
		switch {
		case key[0] == garbageID:
			dropped[space] = true
		case key[0] != spacesID || !dropped[space]:
			list = append(list, table.Row{Key: key, Value: value})
		}
		return true
	})
	return list
}
