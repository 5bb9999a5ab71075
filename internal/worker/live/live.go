// Package live keeps track of the live state that an application holds in memory for its sessions, beside the replicated
// state (H4), and calls the application's Freeze, Resume and End hooks, one at a time for each session.
//
// A planned move carries live state, sealed and bound to CommitPivot by its digest. A crash loses it, and the loss is
// reported. The package neither reads that state nor sends it.
package live

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/store"
)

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

// Config of a Table. All fields are required.
type Config struct {
	App   *handler.Guard
	View  func(func(*store.Reader))
	Clock env.Clock
	// Incarnation returns the worker's current incarnation, or 0.
	Incarnation func() uint64
	// Spawn runs a function on a goroutine for which the Table's creator waits.
	Spawn func(func())
}

// Table holds the sessions for which the application may have live state. It is safe for concurrent use.
type Table struct {
	cfg Config
	ctx context.Context // ends when the node stops

	mu   sync.Mutex
	held map[string]*holding
}

// New returns a Table that waits for hooks until ctx ends.
func New(ctx context.Context, cfg Config) *Table {
	return &Table{cfg: cfg, ctx: ctx, held: map[string]*holding{}}
}

// State is a session's live state during a move.
type State struct {
	Data    []byte
	Present bool // otherwise the application had none to give, or it was lost
}

// MustMove reports whether a move has to carry live state of an epoch of a session.
func (l *Table) MustMove(session string, epoch uint64) bool {
	return l.cfg.App.Hooks().Freeze && l.findByEpoch(session, epoch) != nil
}

// findByEpoch returns the holding for an epoch of a session, or nil if there is
// none or it is ending.
func (l *Table) findByEpoch(session string, epoch uint64) *holding {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.held[session]; h != nil && h.epoch == epoch && !h.ending {
		return h
	}
	return nil
}

// findBySession returns a session's holding of any epoch, or nil.
func (l *Table) findBySession(session string) *holding {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.held[session]
}

// Identity returns the identity that opened a session. It is taken from the
// holding, which lasts until Application.End has returned, or else from the
// local state machine.
func (l *Table) Identity(session string) (identity string) {
	if h := l.findBySession(session); h != nil {
		return h.identity
	}
	l.cfg.View(func(st *store.Reader) {
		sum, _ := st.Session(session)
		identity = sum.Identity
	})
	return identity
}

// addEpoch creates the holding for a new epoch of a session, and returns it with
// the former holding. Both are nil if the epoch is not new.
func (l *Table) addEpoch(row *wire.SessionRow, position uint64) (h, former *holding) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h = &holding{
		epoch:    row.GetEpoch(),
		first:    position,
		identity: row.GetIdentity(),
		turn:     make(chan struct{}, 1),
		over:     make(chan struct{}),
	}
	if former = l.held[row.GetId()]; former != nil {
		if former.epoch >= h.epoch && !former.ending {
			return nil, nil
		}
		h.turn = former.turn
	}
	l.held[row.GetId()] = h
	return h, former
}

func (l *Table) markLost(h *holding) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h.lost = true
}

// IsLostInEpoch reports whether an epoch of a session began here without the live state, or has lost it since.
func (l *Table) IsLostInEpoch(session string, epoch uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.held[session]
	return h != nil && h.epoch == epoch && h.lost
}

// SessionIDs returns the sessions of the table.
func (l *Table) SessionIDs() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	ids := make([]string, 0, len(l.held))
	for id := range l.held {
		ids = append(ids, id)
	}
	return ids
}

// BeginEpoch notifies the application that an epoch of a session begins here, once,
// before the session is served. live is the state that came with the pivot. beginResume is called before the
// Resume hook, and returns the function to call after it, or nil if the hook must not run. BeginEpoch blocks, and returns
// whether existing live state was lost.
func (l *Table) BeginEpoch(res *wire.Result, live State, beginResume func(context.Context) (end func())) (lost bool) {
	row := res.GetRow()
	app := l.cfg.App.Hooks()
	if !app.KeepsLiveState() && !app.End || row.GetOwner().GetIncarnation() != l.cfg.Incarnation() {
		return false
	}
	h, former := l.addEpoch(row, res.GetPosition())
	if former != nil {
		l.endFormerEpoch(row, former)
	}
	if !app.KeepsLiveState() {
		return false
	}
	if h == nil || row.GetEpoch() == row.GetFirstEpoch() {
		return l.IsLostInEpoch(row.GetId(), row.GetEpoch())
	}
	if !live.Present {
		l.markLost(h)
	}
	end := beginResume(l.ctx)
	if end == nil {
		l.cfg.App.Log.Error("OnResume does not run: node after node was lost while it ran", "session", row.GetId())
		return true
	}
	if !l.runResumeHook(h, row.GetId(), live.Data, live.Present, end) {
		l.markLost(h)
	}
	return l.IsLostInEpoch(row.GetId(), row.GetEpoch())
}

// WasLostSince reports whether live state was lost after epoch seen, in which the client
// was last attached.
func (l *Table) WasLostSince(row *wire.SessionRow, seen uint64) bool {
	if seen == 0 || seen >= row.GetEpoch() || !l.cfg.App.Hooks().KeepsLiveState() {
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
	return l.IsLostInEpoch(row.GetId(), row.GetEpoch())
}

// Freeze takes the session's live state from the application. The
// application must have been notified of the epoch: otherwise its state is out
// of date. The session is frozen, and none of its commands are in flight. If the move
// is aborted, also after an error, the caller passes the result to Unfreeze.
func (l *Table) Freeze(m *wire.Migration) (State, error) {
	h := l.findByEpoch(m.GetSession(), m.GetSourceEpoch())
	if !l.cfg.App.Hooks().Freeze || h == nil {
		return State{}, nil
	}
	var live []byte
	var refused error
	ok := l.runHook(h, func() {
		live, refused = l.cfg.App.CallFreezeHook(handler.Fence{Session: m.GetSession(), Epoch: m.GetSourceEpoch(), Identity: h.identity})
	}, func() {
		if refused == nil && l.findByEpoch(m.GetSession(), m.GetSourceEpoch()) != nil {
			l.cfg.App.CallResumeHook(m.GetSession(), m.GetSourceEpoch(), live, true)
		}
	})
	switch {
	case !ok:
		return State{}, wire.Errorf(
			wire.Code_OVERLOADED,
			"the application's freeze hook held up the move for more than %v",
			handler.FreezeGrace,
		)
	case refused != nil:
		return State{}, refused
	}
	state := State{live, true}
	h.frozen.Store(true)
	if len(live) > wire.LiveBytesMax {
		return state, wire.Errorf(wire.Code_SNAPSHOT_TOO_LARGE,
			"live state has %d bytes, at most %d can move; the session stays where it is", len(live), wire.LiveBytesMax)
	}
	return state, nil
}

// Unfreeze returns the live state to the application after an aborted move.
func (l *Table) Unfreeze(m *wire.Migration, state State) {
	h := l.findByEpoch(m.GetSession(), m.GetSourceEpoch())
	if !state.Present || h == nil {
		return
	}
	h.frozen.Store(false)
	if !l.runResumeHook(h, m.GetSession(), state.Data, true, func() {}) {
		l.markLost(h)
	}
}

// runResumeHook calls Application.Resume, and reports whether it returned in time
// and without a panic.
func (l *Table) runResumeHook(h *holding, session string, live []byte, ok bool, returned func()) bool {
	var took bool
	hook := func() {
		took = l.cfg.App.CallResumeHook(session, h.epoch, live, ok)
		returned()
	}
	return l.runHook(h, hook, func() {}) && took
}

// runHook runs a hook on its own goroutine, after any running hook of the
// session, and reports whether it returned within handler.FreezeGrace. If it returns
// later, late runs before the session's next hook.
func (l *Table) runHook(h *holding, hook, late func()) bool {
	over := make(chan struct{})
	t := l.cfg.Clock.AfterFunc(handler.FreezeGrace, func() { close(over) })
	defer t.Stop()
	select {
	case h.turn <- struct{}{}:
	case <-over:
		return false
	case <-l.ctx.Done():
		return false
	}
	// The hook's return races with the timeout; the first to set decided wins.
	var decided atomic.Bool
	done := make(chan struct{})
	l.cfg.Spawn(func() {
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
	case <-l.ctx.Done():
	}
	if decided.CompareAndSwap(false, true) {
		l.cfg.App.Log.Error("a hook of the application does not return", "after", handler.FreezeGrace)
		return false
	}
	<-done
	return true
}
