// Package storetest has a second engine for the store, and a decoded copy of its tables. It is for tests only. The
// package is not a stable API.
package storetest

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/store/table"
)

// Engine is an in-memory table.Engine that behaves like an engine on disk: it shares no memory with its callers, and
// Reopen loses the changes after the last Commit. It also counts the keys that are read.
type Engine struct {
	source
	committed *btree.Map[string, string]
	copyMu    sync.Mutex // copying a map changes it
	views     atomic.Int64
}

// NewEngine returns an empty engine. onRead, which may be nil, is called with the key of each entry that is read from
// the engine or from a view. It may block.
func NewEngine(onRead func(key []byte)) *Engine {
	return &Engine{source: source{new(btree.Map[string, string]), new(atomic.Int64), onRead}, committed: new(btree.Map[string, string])}
}

// Reopen simulates a restart. It returns a new engine with the state at the last Commit, whose count of Reads is 0.
func (e *Engine) Reopen() *Engine {
	return &Engine{source: source{e.committed.Copy(), new(atomic.Int64), e.onRead}, committed: e.committed}
}

// Reads returns the number of entries that the engine and its views have returned. A missing key counts as one.
func (e *Engine) Reads() int { return int(e.reads.Load()) }

// OpenViews returns the number of views that have not been closed.
func (e *Engine) OpenViews() int { return int(e.views.Load()) }

// Swap implements table.Engine.
func (e *Engine) Swap(key, value, spare []byte) ([]byte, bool) {
	old, existed := e.entries.Set(string(key), string(value))
	return append(spare[:0], old...), existed
}

// Take implements table.Engine.
func (e *Engine) Take(key, spare []byte) ([]byte, bool) {
	old, existed := e.entries.Delete(string(key))
	return append(spare[:0], old...), existed
}

// Set implements table.Engine.
func (e *Engine) Set(key, value []byte) { e.entries.Set(string(key), string(value)) }

// Insert implements table.Engine. It panics if the key exists.
func (e *Engine) Insert(key, value []byte) {
	if _, existed := e.entries.Set(string(key), string(value)); existed {
		panic(fmt.Sprintf("storetest: Insert of the existing key %q", key))
	}
}

// Delete implements table.Engine.
func (e *Engine) Delete(key []byte) { e.entries.Delete(string(key)) }

// Discard implements table.Engine.
func (e *Engine) Discard(prefix []byte) {
	var keys []string
	e.entries.Ascend(string(prefix), func(key, _ string) bool {
		if !strings.HasPrefix(key, string(prefix)) {
			return false
		}
		keys = append(keys, key)
		return true
	})
	for _, key := range keys {
		e.entries.Delete(key)
	}
}

// Commit implements table.Engine.
func (e *Engine) Commit() { e.committed = e.entries.Copy() }

// View implements table.Engine.
func (e *Engine) View() table.View {
	e.copyMu.Lock()
	defer e.copyMu.Unlock()
	e.views.Add(1)
	return &view{source{e.entries.Copy(), e.reads, e.onRead}, &e.views}
}

type view struct {
	source
	open *atomic.Int64
}

// Close implements table.View. Any later use of the view panics.
func (v *view) Close() {
	v.open.Add(-1)
	*v = view{}
}

// source implements the reads of an Engine, and of its views.
type source struct {
	entries *btree.Map[string, string]
	reads   *atomic.Int64
	onRead  func(key []byte)
}

func (s source) noteRead(key []byte) {
	s.reads.Add(1)
	if s.onRead != nil {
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
func (s source) Scan(from, to []byte, yield func(key, value []byte) bool) {
	s.entries.Ascend(string(from), func(key, value string) bool {
		if to != nil && key >= string(to) {
			return false
		}
		s.noteRead([]byte(key))
		return yield([]byte(key), []byte(value))
	})
}

// spacesID is the first byte of the engine keys of all rows in a table.Space. It repeats a constant of package table.
const spacesID = 3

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

// Entries returns the keys and values of an engine in order.
func Entries(e table.Source) (list []table.Row) {
	e.Scan(nil, nil, func(key, value []byte) bool {
		list = append(list, table.Row{Key: key, Value: value})
		return true
	})
	return list
}
