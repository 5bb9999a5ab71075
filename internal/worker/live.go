package worker

import (
	"sync"
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// The application's live state: what it holds in memory for a session beside
// the replicated state (rule H4). A planned move carries it, sealed
// and bound to CommitPivot by its digest; a crash loses it, and says so.

// holding is what the application knows of a session that this worker owns. It outlives
// activations: a session whose clients left and came back keeps its live state.
type holding struct {
	epoch uint64
	first uint64 // position of the command that brought it
	// identity is that of the client that opened the session.
	identity string
	lost     bool // the epoch began without the live state of the one before
	// turn holds one token while a hook of the session runs. A later holding of
	// the session inherits it: the application sees one hook at a time.
	turn chan struct{}
	// ending: Application.End was called, or is about to be; over is closed when it has
	// returned.
	ending bool
	over   chan struct{}
}

// holdings are the sessions whose live state is the application's to hold here.
type holdings struct {
	mu   sync.Mutex
	held map[string]*holding
}

func (l *holdings) at(session string, epoch uint64) *holding {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.held[session]; h != nil && h.epoch == epoch && !h.ending {
		return h
	}
	return nil
}

// of returns what is held of a session, whatever the epoch.
func (l *holdings) of(session string) *holding {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.held[session]
}

// Identity returns who opened a session that the application holds something of, also while
// its EndHook runs, or that is known here.
func (w *Worker) Identity(session string) (identity string) {
	if h := w.live.of(session); h != nil {
		return h.identity
	}
	w.cfg.View(func(st *store.Store) {
		sum, _ := st.Session(session)
		identity = sum.Identity
	})
	return identity
}

// enter notes a new epoch of a session, and returns what is held of the former one.
// It returns no holding if the epoch is not new.
func (l *holdings) enter(row *wire.SessionRow, position uint64) (h, former *holding) {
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

func (l *holdings) lose(h *holding) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h.lost = true
}

func (l *holdings) lostAt(session string, epoch uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.held[session]
	return h != nil && h.epoch == epoch && h.lost
}

func (l *holdings) ids() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	ids := make([]string, 0, len(l.held))
	for id := range l.held {
		ids = append(ids, id)
	}
	return ids
}

// beginEpoch notifies the application that an epoch of a session begins here, once,
// before the session is served. live is the state that came with the pivot, and has
// reports whether any did. It returns whether existing live state was lost. The
// session's goroutine calls it, without any mutex.
func (w *Worker) beginEpoch(res *wire.Result, live []byte, has bool) (lost bool) {
	row := res.GetRow()
	app := w.app.Hooks()
	if !app.keepsLive() && !app.End || row.GetOwner().GetIncarnation() != w.Incarnation() {
		return false
	}
	h, former := w.live.enter(row, res.GetPosition())
	if former != nil {
		w.awaitEnd(row.GetId(), former)
	}
	if !app.keepsLive() {
		return false
	}
	if h == nil || opened(row) {
		return w.live.lostAt(row.GetId(), row.GetEpoch())
	}
	if !has {
		w.live.lose(h)
		if !w.mayResume(row) {
			return true
		}
	}
	if !w.resumeLive(h, row.GetId(), live, has) {
		w.live.lose(h)
	}
	return w.live.lostAt(row.GetId(), row.GetEpoch())
}

// opened reports whether the row's epoch is its first.
func opened(row *wire.SessionRow) bool {
	n := len(row.GetHistory())
	return n > 0 && row.GetHistory()[n-1].GetFrom() == ""
}

// gap reports whether live state was lost since the client was last attached, in the
// epoch seen.
func (w *Worker) gap(row *wire.SessionRow, seen uint64) bool {
	if seen == 0 || seen >= row.GetEpoch() || !w.app.Hooks().keepsLive() {
		return false
	}
	history := row.GetHistory()
	if len(history) >= wire.HistoryMax && history[0].GetEpoch() > seen {
		return true // what was before is not on record
	}
	for _, c := range history {
		if c.GetEpoch() > seen && c.GetFrom() != "" && c.GetMigration() == 0 {
			return true // taken from one who could not hand it over
		}
	}
	return w.live.lostAt(row.GetId(), row.GetEpoch())
}

// freezeLive takes the session's live state from the application. The application must
// have been notified of the epoch: otherwise what it holds is out of date. The session
// is frozen, and none of its commands are with the log.
func (w *Worker) freezeLive(f *freeze, m *wire.Migration) error {
	h := w.live.at(m.GetSession(), m.GetSourceEpoch())
	if !w.app.Hooks().Freeze || h == nil {
		return nil
	}
	var live []byte
	var refused error
	ok := w.runHook(h, func() {
		live, refused = w.app.freeze(m.GetSession(), Fence{Session: m.GetSession(), Epoch: m.GetSourceEpoch(), Identity: h.identity})
	}, func() {
		if refused == nil && w.live.at(m.GetSession(), m.GetSourceEpoch()) != nil {
			w.app.resume(m.GetSession(), m.GetSourceEpoch(), live, true)
		}
	})
	switch {
	case !ok:
		return wire.Errorf(wire.Code_OVERLOADED, "the application's freeze hook held up the move for more than %v", freezeGrace)
	case refused != nil:
		return refused
	}
	f.live, f.hasLive = live, true
	if len(live) > wire.LiveBytesMax {
		return wire.Errorf(wire.Code_SNAPSHOT_TOO_LARGE,
			"live state has %d bytes, at most %d can move; the session stays where it is", len(live), wire.LiveBytesMax)
	}
	return nil
}

// giveBack returns what freezeLive took, as the move is off.
func (w *Worker) giveBack(f *freeze, m *wire.Migration) {
	h := w.live.at(m.GetSession(), m.GetSourceEpoch())
	if !f.hasLive || h == nil {
		return
	}
	if !w.resumeLive(h, m.GetSession(), f.live, true) {
		w.live.lose(h)
	}
}

// resumeLive reports whether the application took it in time.
func (w *Worker) resumeLive(h *holding, session string, live []byte, ok bool) bool {
	var took bool
	return w.runHook(h, func() { took = w.app.resume(session, h.epoch, live, ok) }, func() {}) && took
}

// runHook runs a hook in the session's turn, on a goroutine of its own, and
// waits for it no longer than the freeze's grace. late runs after a hook that
// was given up on, in the same turn.
func (w *Worker) runHook(h *holding, hook, late func()) bool {
	over := make(chan struct{})
	t := w.cfg.Clock.AfterFunc(freezeGrace, func() { close(over) })
	defer t.Stop()
	select {
	case h.turn <- struct{}{}:
	case <-over:
		return false
	case <-w.ctx.Done():
		return false
	}
	// The first to come decides: the hook that returns, or the end of its time.
	var decided atomic.Bool
	done := make(chan struct{})
	w.spawn(func() {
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
	case <-w.ctx.Done():
	}
	if decided.CompareAndSwap(false, true) {
		w.cfg.Logger.Error("a hook of the application does not return", "after", freezeGrace)
		return false
	}
	<-done
	return true
}
