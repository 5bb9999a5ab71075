package worker

import (
	"time"

	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// No row has the items of collections, so neither a move nor a failover depends on their size. An activation holds its own
// changes that the local replica may lack, and reads all other items from a view of the replica; see contents.go.

const (
	// recentItemsBytesMax bounds the changes of items that an activation keeps in memory until the local replica has
	// applied them (D5). Several of the largest batches fit into it.
	recentItemsBytesMax = 16 << 20
	// recentItemsTime is how often an idle activation frees the changes of items that the local replica has applied
	// meanwhile.
	recentItemsTime = time.Second
)

// recentItems holds an activation's committed changes to items until the local replica has applied them.
type recentItems struct {
	// base is the log index that the local replica must have applied before items are read from it. From there on, the
	// replica and byName together have all items.
	base   uint64
	byName map[string]*recentCollection
	copied map[string]itemLayer // caches the result of layers; nil after a change
	// isWatched is set while the timer of watchRecentItems is pending.
	isWatched bool
}

type recentCollection struct {
	recentChanges
	cleared uint64 // the log position at which the collection was emptied, if the replica may lack that; or 0
}

// itemLayer is an immutable copy of the changes to one collection that the local replica may lack. Readers lay it over
// the replica's items, or ignore those items if isCleared is set.
type itemLayer struct {
	changes   *btree.Map[string, recentChange]
	isCleared bool
}

// add remembers a committed Write's changes to collections. The second argument is the Write's position in the log.
func (r *recentItems) add(changes []*wire.CollectionChange, position uint64) {
	r.copied = nil
	if r.byName == nil {
		r.byName = map[string]*recentCollection{}
	}
	for _, c := range changes {
		recent := r.byName[c.GetName()]
		if c.GetClear() {
			recent = &recentCollection{cleared: position}
		} else if recent == nil {
			recent = &recentCollection{}
		}
		r.byName[c.GetName()] = recent
		for _, item := range c.GetItems() {
			recent.add(item.GetKey(), item, position, state.EntryBytes(item.GetKey(), item.GetValue()))
		}
	}
}

// dropUpTo forgets the changes that were committed at or before a log index. The local replica must have applied that
// index.
func (r *recentItems) dropUpTo(index uint64) {
	r.base = max(r.base, index)
	position := (index+1)<<state.PositionBits - 1
	for name, recent := range r.byName {
		before := len(recent.changes)
		recent.dropUpTo(position)
		if len(recent.changes) < before {
			r.copied = nil
		}
		if recent.cleared != 0 && recent.cleared <= position {
			recent.cleared, r.copied = 0, nil
		}
		if len(recent.changes) == 0 && recent.cleared == 0 {
			delete(r.byName, name)
		}
	}
}

// get returns the value of an item that a recent change has set, and whether there is one.
func (r *recentItems) get(collection, key string) ([]byte, bool) {
	recent := r.byName[collection]
	if recent == nil {
		return nil, false
	}
	change, ok := recent.latest.Get(key)
	if !ok || change.GetDelete() {
		return nil, false
	}
	return change.GetValue(), true
}

// isFull reports whether the remembered changes have reached recentItemsBytesMax. No handler may then write until the
// local replica has applied some of them.
func (r *recentItems) isFull() bool { return r.bytes() >= recentItemsBytesMax }

func (r *recentItems) bytes() int {
	bytes := 0
	for name, recent := range r.byName {
		bytes += state.CollectionCharge(name) + recent.bytes
	}
	return bytes
}

// layers returns an immutable copy of the changes, by the name of their collection.
func (r *recentItems) layers() map[string]itemLayer {
	if r.copied == nil && len(r.byName) > 0 {
		r.copied = make(map[string]itemLayer, len(r.byName))
		for name, recent := range r.byName {
			r.copied[name] = itemLayer{recent.latest.Copy(), recent.cleared != 0}
		}
	}
	return r.copied
}

// dropAppliedItems frees the activation's copies of the changes to items that the local replica has applied meanwhile.
// s.mu is held.
func (s *session) dropAppliedItems() {
	if r := &s.act.recentItems; len(r.byName) > 0 {
		r.dropUpTo(s.w.appliedIndex())
	}
}

// watchRecentItems starts a timer that frees the activation's changes of items once the local replica has applied them.
// Otherwise they would stay in memory until the next call. s.mu is held.
func (s *session) watchRecentItems() {
	act := s.act
	if r := &act.recentItems; r.isWatched || len(r.byName) == 0 {
		return
	}
	act.recentItems.isWatched = true
	s.w.cfg.Clock.AfterFunc(recentItemsTime, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		act.recentItems.isWatched = false
		if s.act == act && s.w.ctx.Err() == nil {
			s.dropAppliedItems()
			s.watchRecentItems()
			s.memory.invalidate()
			s.countMemory()
		}
	})
}
