package worker

import (
	"iter"
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/store/state"
)

// contents reads the keys and items of a session at one change position (D5), for one batch or one query. Call close when
// its handlers have returned.
type contents struct {
	state.Ordered // the keys
	recent        map[string]itemLayer
	replica       *replicaView // nil if the activation has all keys, and no collection
}

// Items implements handler.State.
func (c *contents) Items(collection string) (items state.Ordered, err error) {
	layer, isRecent := c.recent[collection]
	if layer.isCleared {
		items = state.Empty{}
	} else if items, err = c.replica.items(collection); err != nil {
		return nil, err
	}
	if isRecent {
		items = handler.Layered[recentChange]{Changes: layer.changes, Older: items}
	}
	return items, nil
}

// failure returns why a read of items has failed, or nil. The outcome of that run must be dropped: it must never become
// a reply.
func (c *contents) failure() error {
	if c.replica == nil {
		return nil
	}
	c.replica.mu.Lock()
	defer c.replica.mu.Unlock()
	return c.replica.err
}

func (c *contents) close() {
	if c.replica != nil {
		c.replica.close()
	}
}

// readContents returns the contents of the activation's present state. Those of a batch are valid until its Writes are
// applied, and those of a query are immutable. ok is false if the replica is ahead of the activation. s.mu is held.
//
// A batch takes its view of the items when it first reads one, because the session cannot change meanwhile. A query takes
// it now, unless the replica is still behind the activation's row.
func (s *session) readContents(forQuery bool) (c contents, ok bool) {
	act := s.act
	s.dropAppliedItems()
	if act.allKeys == nil || len(act.collections) > 0 {
		c.replica = &replicaView{w: s.w, id: s.id, change: act.change, base: act.recentItems.base}
	}
	if act.allKeys == nil || forQuery && c.replica != nil && s.w.appliedIndex() >= c.replica.base {
		if c.replica.take() != nil {
			return contents{}, false
		}
	}
	c.recent = act.recentItems.layers()
	switch {
	case act.allKeys == nil:
		c.Ordered = act.recentKeys.over(c.replica.keys(), c.replica.session.Change)
	case forQuery:
		c.Ordered = act.allKeys.snapshot()
	default:
		c.Ordered = act.allKeys
	}
	return c, true
}

var (
	errReplicaIsAhead = wire.Errorf(wire.Code_RETRY, "the session has changed while the handler waited for its items: retry")
	errViewClosed     = wire.Errorf(wire.Code_BAD_REQUEST, "the handler has returned: it must not keep its view")
)

// replicaView is a view of one session in the local replica, which is not ahead of a change position. A goroutine of the
// application may outlive its handler, so the view is safe for concurrent use, and reads nothing once it is closed.
type replicaView struct {
	w            *Worker
	id           string
	change, base uint64 // base is the log index that the replica must have reached

	mu       sync.Mutex
	view     state.View
	session  *state.SessionView // nil until the view is taken
	err      error              // why it was not
	readers  int
	isClosed bool
}

// take takes the view, unless that has been tried. The replica has reached base.
func (r *replicaView) take() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.session != nil || r.err != nil || r.isClosed {
		return r.err
	}
	view := r.w.viewReplica()
	if session := view.Session(r.id); session == nil || session.Change > r.change {
		view.Close()
		r.err = errReplicaIsAhead
	} else {
		r.view, r.session = view, session
	}
	return r.err
}

// items returns the items of a collection in the replica. It first waits for a replica that is behind, for catchUpTime
// at most.
func (r *replicaView) items(collection string) (state.Ordered, error) {
	r.mu.Lock()
	mustWait, isClosed := r.session == nil && r.err == nil, r.isClosed
	r.mu.Unlock()
	if isClosed {
		return nil, errViewClosed
	}
	if mustWait && r.w.appliedIndex() < r.base && !r.w.awaitApplied(r.base) {
		r.mu.Lock()
		r.err = errReplicaLags
		r.mu.Unlock()
	}
	if err := r.take(); err != nil {
		return nil, err
	}
	return guardedRows{r, collection}, nil
}

func (r *replicaView) keys() state.Ordered { return guardedRows{r, ""} }

// beginRead reports whether the view may be read until endRead.
func (r *replicaView) beginRead() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.isClosed {
		r.readers++
	}
	return !r.isClosed
}

func (r *replicaView) endRead() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.readers--
	r.freeIfUnused()
}

func (r *replicaView) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isClosed = true
	r.freeIfUnused()
}

func (r *replicaView) freeIfUnused() {
	if r.isClosed && r.readers == 0 && r.session != nil {
		r.view.Close()
		r.view, r.session = state.View{}, nil
	}
}

// guardedRows reads the keys, or the items of a collection, in a view that has been taken. It implements state.Ordered.
type guardedRows struct {
	*replicaView
	collection string // empty for the keys
}

func (g guardedRows) rows() state.Ordered {
	if g.collection == "" {
		return g.session
	}
	return g.session.Items(g.collection)
}

func (g guardedRows) Get(key string) ([]byte, bool) {
	if !g.beginRead() {
		return nil, false
	}
	defer g.endRead()
	return g.rows().Get(key)
}

func (g guardedRows) Keys(from string) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		if g.beginRead() {
			defer g.endRead()
			g.rows().Keys(from)(yield)
		}
	}
}
