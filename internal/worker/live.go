package worker

import (
	"sync"
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// Live state is the data that the application holds in memory for a session,
// beside the replicated state (H4). A planned move carries it, sealed and bound
// to CommitPivot by its digest. A crash loses it, and the loss is reported.

// holding records that the application may hold live state for one epoch of a
// session. It outlives activations: a session whose clients left and came back
// keeps its live state.
type holding struct {
	epoch uint64
	first uint64 // log position of the command that first activated the epoch here
	// identity belongs to the client that opened the session.
	identity string
	lost     bool // the epoch began without the previous epoch's live state
	// frozen is set while Application.Freeze has given the live state to a move.
	frozen atomic.Bool
	// turn holds one token while a hook of the session runs. A later holding of
	// the session inherits it: the application sees one hook at a time.
	turn chan struct{}
	// ending is set once Application.End is scheduled; over is closed when it has
	// returned.
	ending bool
	over   chan struct{}
}

// holdings is the table of this worker's holdings, by session. It calls the
// application's Freeze, Resume and End hooks.
type holdings struct {
	w *Worker

	mu   sync.Mutex
	held map[string]*holding
}

// findByEpoch returns the holding for an epoch of a session, or nil if there is
// none or it is ending.
func (l *holdings) findByEpoch(session string, epoch uint64) *holding {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.held[session]; h != nil && h.epoch == epoch && !h.ending {
		return h
	}
	return nil
}

// findBySession returns a session's holding of any epoch, or nil.
func (l *holdings) findBySession(session string) *holding {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.held[session]
}

// Identity returns the identity that opened a session. It is taken from the
// holding, which lasts until Application.End has returned, or else from the
// local state machine.
func (w *Worker) Identity(session string) (identity string) {
	if h := w.live.findBySession(session); h != nil {
		return h.identity
	}
	w.cfg.View(func(st *store.Store) {
		sum, _ := st.Session(session)
		identity = sum.Identity
	})
	return identity
}

// addEpoch creates the holding for a new epoch of a session, and returns it with
// the former holding. Both are nil if the epoch is not new.
func (l *holdings) addEpoch(row *wire.SessionRow, position uint64) (h, former *holding) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h = &holding{epoch: row.GetEpoch(), first: position, identity: row.GetIdentity(), turn: make(chan struct{}, 1), over: make(chan struct{})}
	if former = l.held[row.GetId()]; former != nil {
		if former.epoch >= h.epoch && !former.ending {
			return nil, nil
		}
		h.turn = former.turn
	}
	if l.held == nil {
		l.held = make(map[string]*holding)
	}
	l.held[row.GetId()] = h
	return h, former
}

func (l *holdings) markLost(h *holding) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h.lost = true
}

func (l *holdings) isLostInEpoch(session string, epoch uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.held[session]
	return h != nil && h.epoch == epoch && h.lost
}

func (l *holdings) sessionIDs() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	ids := make([]string, 0, len(l.held))
	for id := range l.held {
		ids = append(ids, id)
	}
	return ids
}

// beginEpoch is holdings.beginEpoch with the session's guard.
func (s *session) beginEpoch(res *wire.Result, live []byte, has bool) (lost bool) {
	s.mu.Lock()
	guard := s.guardFor(res.GetRow())
	s.mu.Unlock()
	return s.w.live.beginEpoch(res, live, has, guard)
}

// beginEpoch notifies the application that an epoch of a session begins here, once,
// before the session is served. live is the state that came with the pivot, and has
// reports whether any did. It returns whether existing live state was lost. The
// session's goroutine calls it, without any mutex.
func (l *holdings) beginEpoch(res *wire.Result, live []byte, has bool, guard *crashGuard) (lost bool) {
	row := res.GetRow()
	app := l.w.app.Hooks()
	if !app.keepsLiveState() && !app.End || row.GetOwner().GetIncarnation() != l.w.Incarnation() {
		return false
	}
	h, former := l.addEpoch(row, res.GetPosition())
	if former != nil {
		l.endFormerEpoch(row.GetId(), former)
	}
	if !app.keepsLiveState() {
		return false
	}
	if h == nil || isFirstEpoch(row) {
		return l.isLostInEpoch(row.GetId(), row.GetEpoch())
	}
	if !has {
		l.markLost(h)
	}
	end := guard.beginResume(l.w.ctx)
	if end == nil {
		l.w.cfg.Logger.Error("OnResume does not run: node after node was lost while it ran", "session", row.GetId())
		return true
	}
	if !l.runResumeHook(h, row.GetId(), live, has, end) {
		l.markLost(h)
	}
	return l.isLostInEpoch(row.GetId(), row.GetEpoch())
}

// isFirstEpoch reports whether the row is in the session's first epoch.
func isFirstEpoch(row *wire.SessionRow) bool {
	n := len(row.GetHistory())
	return n > 0 && row.GetHistory()[n-1].GetFrom() == ""
}

// wasLostSince reports whether live state was lost after epoch seen, in which the client
// was last attached.
func (l *holdings) wasLostSince(row *wire.SessionRow, seen uint64) bool {
	if seen == 0 || seen >= row.GetEpoch() || !l.w.app.Hooks().keepsLiveState() {
		return false
	}
	history := row.GetHistory()
	if len(history) >= wire.HistoryMax && history[0].GetEpoch() > seen {
		return true // the history does not reach back to epoch seen, so assume a loss
	}
	for _, c := range history {
		if c.GetEpoch() > seen && c.GetFrom() != "" && c.GetMigration() == 0 {
			return true // the owner changed without a move, which loses the live state
		}
	}
	return l.isLostInEpoch(row.GetId(), row.GetEpoch())
}

// takeFromApplication takes the session's live state from the application. The
// application must have been notified of the epoch: otherwise its state is out
// of date. The session is frozen, and none of its commands are in flight.
func (l *holdings) takeFromApplication(f *freeze, m *wire.Migration) error {
	h := l.findByEpoch(m.GetSession(), m.GetSourceEpoch())
	if !l.w.app.Hooks().Freeze || h == nil {
		return nil
	}
	var live []byte
	var refused error
	ok := l.runHook(h, func() {
		live, refused = l.w.app.callFreezeHook(m.GetSession(), Fence{Session: m.GetSession(), Epoch: m.GetSourceEpoch(), Identity: h.identity})
	}, func() {
		if refused == nil && l.findByEpoch(m.GetSession(), m.GetSourceEpoch()) != nil {
			l.w.app.callResumeHook(m.GetSession(), m.GetSourceEpoch(), live, true)
		}
	})
	switch {
	case !ok:
		return wire.Errorf(wire.Code_OVERLOADED, "the application's freeze hook held up the move for more than %v", freezeGrace)
	case refused != nil:
		return refused
	}
	f.live, f.hasLive = live, true
	h.frozen.Store(true)
	if len(live) > wire.LiveBytesMax {
		return wire.Errorf(wire.Code_SNAPSHOT_TOO_LARGE,
			"live state has %d bytes, at most %d can move; the session stays where it is", len(live), wire.LiveBytesMax)
	}
	return nil
}

// returnToApplication returns the live state to the application after an aborted move.
func (l *holdings) returnToApplication(f *freeze, m *wire.Migration) {
	h := l.findByEpoch(m.GetSession(), m.GetSourceEpoch())
	if !f.hasLive || h == nil {
		return
	}
	h.frozen.Store(false)
	if !l.runResumeHook(h, m.GetSession(), f.live, true, func() {}) {
		l.markLost(h)
	}
}

// runResumeHook calls Application.Resume, and reports whether it returned in time
// and without a panic.
func (l *holdings) runResumeHook(h *holding, session string, live []byte, ok bool, returned func()) bool {
	var took bool
	hook := func() {
		took = l.w.app.callResumeHook(session, h.epoch, live, ok)
		returned()
	}
	return l.runHook(h, hook, func() {}) && took
}

// runHook runs a hook on its own goroutine, after any running hook of the
// session, and reports whether it returned within freezeGrace. If it returns
// later, late runs before the session's next hook.
func (l *holdings) runHook(h *holding, hook, late func()) bool {
	over := make(chan struct{})
	t := l.w.cfg.Clock.AfterFunc(freezeGrace, func() { close(over) })
	defer t.Stop()
	select {
	case h.turn <- struct{}{}:
	case <-over:
		return false
	case <-l.w.ctx.Done():
		return false
	}
	// The hook's return races with the timeout; the first to set decided wins.
	var decided atomic.Bool
	done := make(chan struct{})
	l.w.spawn(func() {
		defer func() { <-h.turn }()
		hook()
		if decided.CompareAndSwap(false, true) {
			close(done)
		} else {
			late()
		}
	})
	select {
	case <-done:
		return true
	case <-over:
	case <-l.w.ctx.Done():
	}
	if decided.CompareAndSwap(false, true) {
		l.w.cfg.Logger.Error("a hook of the application does not return", "after", freezeGrace)
		return false
	}
	<-done
	return true
}
