package worker

import (
	"iter"
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// contents gives one batch or one query a consistent view of a session's keys and of the items in its collections. It
// lays the activation's recent changes over the local replica (D5). Call close when the handlers have returned.
type contents struct {
	state.Ordered                      // the keys
	recent        map[string]itemLayer // the changes of items that the replica may lack, by collection
	replica       *replicaView         // nil if all keys are in memory and the session has no collection
}

// Items returns the items of a collection. It fails if the local replica is ahead of the activation, or too far behind.
// It implements handler.State.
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

// failure returns the error of a read of items that failed because the local replica was behind or ahead, or nil. After
// such an error the handler's outcome must be discarded, and must never become a reply.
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

// readContents returns a view of the session's keys and items as of the activation's last change. A view for a query is
// immutable. A view for a batch is valid only until the batch's Writes are applied. The second result is false if the
// local replica is ahead of the activation. s.mu is held.
//
// A batch opens the replica's items only at its first read of one, because the session cannot change meanwhile. A query
// opens them now, unless the replica has not yet reached the state from which the activation was built.
func (s *session) readContents(forQuery bool) (c contents, ok bool) {
	act := s.act
	s.dropAppliedItems()
	if act.allKeys == nil || len(act.collections) > 0 {
		c.replica = &replicaView{w: s.w, id: s.id, change: act.change, base: act.recentItems.base}
	}
	needsKeys := act.allKeys == nil
	queriesItems := forQuery && c.replica != nil
	if needsKeys || (queriesItems && s.w.appliedIndex() >= c.replica.base) {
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

// replicaView is a snapshot of one session in the local replica, which is taken on first use. Taking it fails if the
// replica has a later state of the session than the reader expects. A goroutine of the application may outlive its
// handler, so the view is safe for concurrent use, and reads nothing once it is closed.
type replicaView struct {
	w  *Worker
	id string
	// change is the log position of the latest change of the session that the view may contain. base is the log index
	// that the replica must have applied before the view is taken.
	change, base uint64

	mu       sync.Mutex
	view     state.View
	session  *state.SessionView // nil until the view is taken
	err      error              // why the view could not be taken
	readers  int
	isClosed bool
}

// take takes the snapshot of the replica. Later calls return the first call's result. It fails with errReplicaIsAhead
// if the replica has a later state of the session than r.change, or lacks the session. The caller makes sure that the
// replica has applied r.base.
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

// beginRead keeps the view open until the matching endRead. It reports false if the view is already closed, and the
// caller must then neither read nor call endRead.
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

// guardedRows reads a session's keys, or the items of one collection, from a replicaView. After the view is closed it
// finds nothing, instead of reading freed data. It implements state.Ordered.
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
