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
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// holding records that the application may hold live state for one epoch of a session, because this node owns the
// session in that epoch. A holding outlives activations: a session whose clients left and came back keeps its live
// state.
type holding struct {
	epoch uint64
	first uint64 // log position of the command that first activated the epoch here
	// identity is the identity of the client that opened the session.
	identity string
	lost     bool // the live state did not arrive with this epoch, or Application.Resume has failed
	// frozen is set once Application.Freeze has handed over the live state for a move. It is cleared if the move
	// aborts.
	frozen atomic.Bool
	// turn is a semaphore that is held while a hook of the session runs. The holding of the session's next epoch shares
	// the channel, so the application sees one hook at a time even across epochs.
	turn chan struct{}
	// ending is set once Application.End is scheduled; over is closed when it has
	// returned.
	ending bool
	over   chan struct{}
}

// Config holds the dependencies of a Table. All fields are required.
type Config struct {
	App   *handler.Guard
	View  func(func(*state.Reader))
	Clock env.Clock
	// Incarnation returns the worker's current incarnation, or 0.
	Incarnation func() uint64
	// Spawn runs a function on a new goroutine. The worker waits for these goroutines when it stops.
	Spawn func(func())
}

// Table holds the sessions for which the application may have live state. It is safe for concurrent use.
type Table struct {
	cfg Config
	ctx context.Context // ends when the node stops

	mu   sync.Mutex
	held map[string]*holding
}

// New returns an empty Table. When ctx ends, the Table stops waiting for the application's hooks.
func New(ctx context.Context, cfg Config) *Table {
	return &Table{cfg: cfg, ctx: ctx, held: map[string]*holding{}}
}

// State is a session's live state: what the application keeps for the session in memory only, and not in the log. A
// move carries it, encoded, to the next owner.
type State struct {
	Data    []byte
	Present bool // false if the application had no live state to hand over, or if the state was lost
}

// MustMove reports whether the application may hold live state for the session in the given epoch and has a Freeze
// hook, so that a move of the session must carry that state to the target.
func (l *Table) MustMove(session string, epoch uint64) bool {
	return l.cfg.App.Hooks().Freeze && l.findByEpoch(session, epoch) != nil
}

// findByEpoch returns the record of the session's live state if the record belongs to the given epoch. It returns nil
// otherwise, and also once Application.End has been scheduled.
func (l *Table) findByEpoch(session string, epoch uint64) *holding {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.held[session]; h != nil && h.epoch == epoch && !h.ending {
		return h
	}
	return nil
}

// findBySession returns the record of the session's live state, whatever its epoch, or nil.
func (l *Table) findBySession(session string) *holding {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.held[session]
}

// Identity returns the identity of the client that opened a session. The table remembers the identity until
// Application.End has returned, even if the session is gone. For a session that is not in the table, Identity reads the
// local replica.
func (l *Table) Identity(session string) (identity string) {
	if h := l.findBySession(session); h != nil {
		return h.identity
	}
	l.cfg.View(func(st *state.Reader) {
		sum, _ := st.Session(session)
		identity = sum.Identity
	})
	return identity
}

// addEpoch records that this node owns the session in the epoch of row, since the given log position. It returns the
// new record, and the record that was replaced, which may be nil. If the table already has this epoch or a later epoch,
// addEpoch changes nothing and both results are nil.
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

// BeginEpoch tells the application that this node begins to own a session, in the epoch of the row in res. Call it
// before the session is served; repeated calls for one epoch run no hooks. BeginEpoch ends an earlier epoch of the
// session, and calls Application.Resume unless the session is new. It blocks while the hooks run, and reports whether
// the session's live state was lost.
//
// The parameter live is the state that a move has brought, if any. The callback beginResume runs before the Resume
// hook, so that the worker can detect a hook that crashes nodes. It returns a function to call after the hook, or nil
// if the hook must not run.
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
		l.cfg.App.Log.Error("the Resume hook does not run: node after node was lost while it ran", "session", row.GetId())
		return true
	}
	if !l.runResumeHook(h, row.GetId(), live.Data, live.Present, end) {
		l.markLost(h)
	}
	return l.IsLostInEpoch(row.GetId(), row.GetEpoch())
}

// WasLostSince reports whether the session's live state was lost at some time after a client was last attached, so that
// the client must be told of a gap. The parameter seen is the epoch of that last attachment, or 0 for a new client.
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

// Freeze calls Application.Freeze at the source of a move, and returns the session's live state. The session must be
// frozen, with no command in flight. If BeginEpoch was not called for the source's epoch, whatever the application
// holds is out of date, and Freeze returns no state.
//
// Freeze fails if the hook fails, exceeds handler.FreezeGrace, or returns more than wire.LiveBytesMax bytes. If the
// move is aborted, also because of such an error, the caller must pass the returned State to Unfreeze.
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
		// The hook has returned too late, and the move has gone on without its result. Give the state back.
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
// and without an error or a panic.
func (l *Table) runResumeHook(h *holding, session string, live []byte, ok bool, returned func()) bool {
	var took bool
	hook := func() {
		took = l.cfg.App.CallResumeHook(session, h.epoch, live, ok)
		returned()
	}
	return l.runHook(h, hook, func() {}) && took
}

// runHook calls the function hook on its own goroutine, after any running hook of the session. It reports whether hook
// has returned within handler.FreezeGrace. If hook has begun but returns only after that time, the callback late runs
// next, before any other hook of the session.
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
