package cells

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// movesMax bounds a handoff's concurrent live moves, like the transfers of a drain.
	movesMax = 16
	// idleBatchMax and idleBatchBytesMax bound a batch of idle sessions, all of which wait until it is imported.
	idleBatchMax      = 256
	idleBatchBytesMax = 4 << 20
	// holdAtMost is the number of remaining sessions from which the slots refuse Opens, each time for holdFor.
	holdAtMost = 256
	holdFor    = 2 * time.Second
	// stuckFailures is the number of failed moves after which a session counts as stuck. Opens are not held for it.
	stuckFailures = 3
	// forceAfter is how long a session may resist its move. Then the application is not asked, and clients that
	// do not follow are disconnected.
	forceAfter = 30 * time.Second
	// overdueAfter is how long a handoff may go on after its first pass. A user could prolong it for ever by replacing
	// sessions that resist. So from then on, one pass in every finalEvery is final: it holds Opens, and forces all moves.
	overdueAfter = 2 * forceAfter
	finalEvery   = 10 * time.Second
	// importGrace is how long the target of a live move has for the import, before the session is imported without it.
	importGrace = 2 * time.Second
)

// Director moves the sessions of this cell. The targets are workers of another cell.
type Director interface {
	Migrate(ctx context.Context, req migrate.Request) (migrate.Report, error)
	// MoveIdle moves sessions of one owner, sorted by id, to the targets of the same index, in one command. It returns
	// the ids of the sessions that need a migration.
	MoveIdle(ctx context.Context, sessions []state.Summary, targets []*wire.Owner, by string) (notIdle []string, err error)
}

// handoff is a leader's progress in the outgoing handoff.
type handoff struct {
	*mover
	id     *wire.Handoff
	copier *copier
	// epochs is the cell's counter when this leader took up the handoff. Only the copies of older sessions delay the
	// final pass, so that a user cannot delay it with ever new ones.
	epochs  uint64
	copying bool // the last pass has left a session for the copy of its items
	passes  int
	finalAt time.Duration // of the next final pass; 0 until a pass has run without a fault of the target's cell
	overdue bool          // a final pass has run, so other passes hold no Opens

	mu       sync.Mutex
	failures map[string]*failure // of sessions that have not moved
}

// failure records the failed moves of a session.
type failure struct {
	count int
	since time.Duration
	err   error
	final bool // a final pass has not moved the session either
}

func newHandoff(m *mover, id *wire.Handoff) *handoff {
	h := &handoff{mover: m, id: id, failures: map[string]*failure{}}
	h.copier = &copier{mover: m, handoff: id, completed: newSignal(), running: map[string]bool{}}
	m.client.cfg.View(func(st *state.Reader) { h.epochs = st.Epochs() })
	return h
}

// advance takes the next step of the handoff.
func (h *handoff) advance(ctx context.Context) error {
	var ceded *wire.OwnSlots
	var left int
	h.client.read(func(cells state.Cells) { ceded, left = cells.Row().GetCeded(), cells.SessionsIn(h.id) })
	switch {
	case ceded != nil:
		return h.finish(ctx, ceded)
	case left > 0:
		return h.exportSessions(ctx, left)
	}
	if err := h.checkTarget(ctx); err != nil { // ceded slots open no session, so they must not wait for the target
		return err
	}
	_, err := h.client.commit(
		ctx,
		h.id.GetSource(),
		&wire.Command{Kind: &wire.Command_CedeSlots{CedeSlots: &wire.CedeSlots{Handoff: h.id}}},
	)
	if wire.CodeOf(err) == wire.Code_SESSIONS_LEFT {
		return nil // a session was opened meanwhile
	}
	return err
}

// checkTarget returns nil if the target has this cell's record and all parcels, and accepts further sessions.
func (h *handoff) checkTarget(ctx context.Context) error {
	if err := h.exchange.sync(ctx, h.id.GetTarget()); err != nil {
		return err
	}
	expect := &wire.Command{Kind: &wire.Command_ExpectSlots{ExpectSlots: &wire.ExpectSlots{Handoff: h.id}}}
	if _, err := h.client.commit(ctx, h.id.GetTarget(), expect); err != nil {
		return h.explainRefusal(h.id, err)
	}
	return h.importAll(ctx)
}

// finish gives ceded slots to the target, and forgets them.
func (h *handoff) finish(ctx context.Context, ceded *wire.OwnSlots) error {
	var recovered bool
	h.client.read(func(cells state.Cells) { recovered = cells.RecoveredUS(h.id.GetTarget()) != 0 })
	if recovered { // the target may have lost its ExpectSlots; otherwise it refuses this one
		_, _ = h.client.commit(
			ctx,
			h.id.GetTarget(),
			&wire.Command{Kind: &wire.Command_ExpectSlots{ExpectSlots: &wire.ExpectSlots{Handoff: h.id}}},
		)
	}
	err := h.importAll(ctx)
	if err == nil {
		err = h.sendRecordsWithoutRow(ctx, h.id)
	}
	if err == nil {
		var own *wire.OwnSlots
		h.client.read(func(cells state.Cells) { own = cells.OwnSlots() })
		if !proto.Equal(own.GetHandoff(), h.id) {
			return nil // an earlier leader's ForgetSlots has ended the handoff
		}
		_, err = h.client.commit(ctx, h.id.GetTarget(), &wire.Command{Kind: &wire.Command_OwnSlots{OwnSlots: own}})
	}
	if err != nil && wire.CodeOf(err) != wire.Code_HANDOFF_ENDED { // otherwise the target owns the slots already
		return err
	}
	if err := h.exchange.sync(ctx, h.id.GetTarget()); err != nil {
		return err
	}
	forget := &wire.Command{Kind: &wire.Command_ForgetSlots{ForgetSlots: &wire.ForgetSlots{Handoff: h.id}}}
	if _, err := h.client.commit(ctx, h.id.GetSource(), forget); err != nil {
		return err
	}
	h.handoffs.Add(1)
	h.client.cfg.Logger.Info(
		"slots have moved to another cell",
		"cell", h.client.Name(h.id.GetTarget()),
		"first", h.id.GetFirst(),
		"count", h.id.GetCount(),
		"sessions", ceded.GetExported(),
	)
	return nil
}

// importAll imports the parcels that the target may lack.
func (h *handoff) importAll(ctx context.Context) error {
	resp, err := Call(ctx, h.client, h.id.GetTarget(), methodMissing, &wire.MissingImports{Handoff: h.id})
	var exported int
	h.client.read(func(cells state.Cells) { exported = cells.Exported() })
	if err != nil || resp.GetImported() == uint64(exported) {
		return err
	}
	for after := ""; ; {
		var ids []string
		h.client.read(func(cells state.Cells) { ids = cells.ExportedAfter(after, wire.IdleBatchMax) })
		if len(ids) == 0 {
			return nil
		}
		if err := h.importMissing(ctx, ids, 0); err != nil {
			return err
		}
		after = ids[len(ids)-1]
	}
}

// importMissing imports those of the sessions that are exported, and that the target still lacks after grace.
func (h *handoff) importMissing(ctx context.Context, sessions []string, grace time.Duration) (err error) {
	var missing []string
	h.client.read(func(cells state.Cells) {
		for _, id := range sessions {
			if cells.HasExported(id) {
				missing = append(missing, id)
			}
		}
	})
	clock := h.client.cfg.Clock
	until := clock.Now() + grace
	for pause := retryMin; len(missing) > 0; pause *= 2 {
		if missing, err = h.findMissing(ctx, h.id, missing); err != nil {
			return err
		}
		if len(missing) == 0 || clock.Now() >= until || env.Sleep(ctx, clock, min(pause, until-clock.Now())) != nil {
			break
		}
	}
	return h.sendParcels(ctx, h.id, missing)
}

// exportSessions tries once to move each session of the slots. left is their number.
func (h *handoff) exportSessions(ctx context.Context, left int) error {
	if err := h.checkTarget(ctx); err != nil {
		h.finalAt, h.overdue = 0, false
		return err
	}
	term := ctx
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	clock := h.client.cfg.Clock
	p := &pass{
		handoff: h, term: term, ctx: ctx, stop: stop, slots: make(chan struct{}, movesMax), idle: map[string]*idleBatch{},
		final: h.finalAt != 0 && clock.Now() >= h.finalAt, blocked: h.isBlocked(),
	}
	if h.passes++; !p.blocked &&
		(p.final || h.passes > 1 && left <= holdAtMost && !h.overdue && !h.copying && h.worstFailure(stuckFailures) == nil) {
		hold := &wire.OfferSlots{Handoff: h.id, HoldUs: uint64(holdFor.Microseconds())}
		if _, err := h.client.commit(ctx, h.id.GetSource(), &wire.Command{Kind: &wire.Command_OfferSlots{OfferSlots: hold}}); err != nil {
			return err
		}
	}
	h.copying = false
	p.run()
	switch {
	case ctx.Err() != nil || p.lacksTarget || p.copiesOld: // the sessions are not at fault
		h.finalAt, h.overdue = 0, false
	case p.final:
		h.finalAt, h.overdue = clock.Now()+finalEvery, true
	case h.finalAt == 0:
		h.finalAt = clock.Now() + overdueAfter
	}
	err := cmp.Or(context.Cause(ctx), h.worstFailure(1))
	if err == nil && h.copying {
		return h.copier.await(ctx)
	}
	return err
}

// isBlocked reports whether a session that a final pass has failed to move is still here.
func (h *handoff) isBlocked() (blocked bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.client.cfg.View(func(st *state.Reader) {
		for id, f := range h.failures {
			if _, remains := st.Session(id); remains && f.final {
				blocked = true
			}
		}
	})
	return blocked
}

// recordFailure records that a session has not moved.
func (p *pass) recordFailure(session string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.failures[session] == nil {
		p.failures[session] = &failure{since: p.client.cfg.Clock.Now()}
	}
	f := p.failures[session]
	f.count, f.err, f.final = f.count+1, err, f.final || p.final
}

// failureOf returns the failures of a session so far.
func (h *handoff) failureOf(session string) failure {
	h.mu.Lock()
	defer h.mu.Unlock()
	if f := h.failures[session]; f != nil {
		return *f
	}
	return failure{}
}

// worstFailure returns the error of the remaining session that has failed most often, if at least atLeast times.
func (h *handoff) worstFailure(atLeast int) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	var worst string
	h.client.cfg.View(func(st *state.Reader) {
		for id, f := range h.failures {
			if _, remains := st.Session(id); !remains {
				delete(h.failures, id)
			} else if w := h.failures[worst]; w == nil || cmp.Or(cmp.Compare(f.count, w.count), cmp.Compare(worst, id)) > 0 {
				worst = id
			}
		}
	})
	if f := h.failures[worst]; f != nil && f.count >= atLeast {
		return fmt.Errorf("session %q does not move: %w", worst, f.err)
	}
	return nil
}
