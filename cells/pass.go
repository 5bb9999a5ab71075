package cells

import (
	"context"
	"iter"
	"maps"
	"slices"
	"sort"
	"strconv"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

// moveTimeout bounds one move, and one batch of idle sessions.
const moveTimeout = 10 * time.Second

// pass is one attempt to move each session of a handoff.
type pass struct {
	*handoff
	term context.Context // ends when this node no longer leads
	// stop ends the pass when the target does not import, so that no further session has to wait for it.
	ctx   context.Context
	stop  context.CancelCauseFunc
	slots chan struct{} // holds one element for each live move
	moves sync.WaitGroup
	idle  map[string]*idleBatch // by owner; "" has the sessions without one
	// final is set if the pass forces all moves; see overdueAfter.
	final bool
	// blocked is set if the handoff cannot end because of some session. The pass then leaves new sessions here, because
	// each parcel would keep its bytes, and block its id, for as long as that lasts.
	blocked     bool
	copiesOld   bool // it has left a session that is older than the handoff for the copy of its items
	lacksTarget bool // the target's cell had no worker for some session
}

// idleBatch holds sessions of one owner that have no client.
type idleBatch struct {
	sessions []state.Summary
	targets  []*wire.Owner
	bytes    uint64
}

// scan returns all that a Scan method of state.Cells finds for h. It holds the state's lock for a part at a time.
func scan[T any](c *Client, h *wire.Handoff, next func(state.Cells, *wire.Handoff, string) ([]T, string)) iter.Seq[T] {
	return func(yield func(T) bool) {
		for after := ""; ; {
			var found []T
			c.read(func(cells state.Cells) { found, after = next(cells, h, after) })
			if slices.ContainsFunc(found, func(v T) bool { return !yield(v) }) || after == "" {
				return
			}
		}
	}
}

func (p *pass) run() {
	defer p.moves.Wait()
	for sum := range scan(p.client, p.id, state.Cells.ScanSessions) {
		if p.ctx.Err() != nil {
			return
		}
		switch to, err := p.chooseTarget(&sum); {
		case p.blocked && p.failureOf(sum.ID).count == 0:
		case err != nil:
			p.lacksTarget = p.lacksTarget || wire.CodeOf(err) != wire.Code_NO_OWNER
			p.recordFailure(sum.ID, err)
		case p.awaitsCopy(&sum):
		case sum.Valid && (sum.Attached > 0 || p.final || p.failureOf(sum.ID).count > 0):
			p.startMove(sum.ID, to)
		default:
			p.addIdle(sum, to)
		}
	}
	for _, owner := range slices.Sorted(maps.Keys(p.idle)) {
		p.moveIdle(owner)
	}
}

// awaitsCopy reports whether a session stays until its items are copied, and sees to that copy. A final pass moves a
// session that is newer than the handoff without one.
func (p *pass) awaitsCopy(sum *state.Summary) bool {
	isOld := sum.FirstEpoch <= p.epochs
	if sum.ItemBytes <= copyAbove || p.final && !isOld || p.copier.ensure(p.term, sum.ID) {
		return false
	}
	p.copying, p.copiesOld = true, p.copiesOld || isOld
	return true
}

// chooseTarget returns a worker of the target's cell, or why the session must stay for now. After a failure it may return
// another worker. It returns nil for a session without an owner that this cell cannot read: no other cell is worse for it.
func (p *pass) chooseTarget(sum *state.Summary) (*wire.Owner, error) {
	var candidates []migrate.Candidate
	var isUnreadable, hasAppHere bool
	p.client.cfg.View(func(st *state.Reader) {
		candidates = migrate.Candidates(st.Cells().Record(p.id.GetTarget()).GetWorkers())
		isUnreadable, hasAppHere = sum.StateVersion > st.NewestReadableVersion(), st.LacksApp(nil, sum.ID)
	})
	i, ok := migrate.Place(
		sum.ID+strconv.Itoa(p.failureOf(sum.ID).count),
		migrate.Suited(candidates, sum.ID, sum.StateVersion),
		migrate.PlacementFactor,
	)
	switch {
	case !sum.Valid && isUnreadable:
		return nil, nil
	case !sum.Valid && !sum.Asleep:
		return nil, wire.Errorf(wire.Code_NO_OWNER, "it waits for an owner")
	case !ok:
		return nil, wire.Errorf(
			wire.Code_NO_TARGET,
			"cell %s has no active node that reads state version %d",
			p.client.Name(p.id.GetTarget()),
			sum.StateVersion,
		)
	case hasAppHere && !candidates[i].Row.HasApp(sum.ID):
		return nil, errNoApp(p.client.Name(p.id.GetTarget()), sum.ID)
	}
	return candidates[i].Owner(), nil
}

// errNoApp returns the error for a cell that has no app for some sessions.
func errNoApp(cell, sessions string) error {
	return wire.Errorf(
		wire.Code_NO_APP,
		"no app for %s is connected to cell %s: let the app reach the web ports (--web) of its nodes",
		sessions,
		cell,
	)
}

func (p *pass) requester() string { return "handoff to cell " + p.client.Name(p.id.GetTarget()) }

func (p *pass) addIdle(sum state.Summary, to *wire.Owner) {
	owner := ""
	if sum.Valid {
		owner = sum.Owner.GetWorker()
	}
	if p.idle[owner] == nil {
		p.idle[owner] = &idleBatch{}
	}
	b := p.idle[owner]
	b.sessions, b.targets, b.bytes = append(b.sessions, sum), append(b.targets, to), b.bytes+sum.Bytes
	if len(b.sessions) == idleBatchMax || b.bytes >= idleBatchBytesMax {
		p.moveIdle(owner)
	}
}

// moveIdle exports and imports an owner's batch. It starts a migration for each session that is not idle after all.
func (p *pass) moveIdle(owner string) {
	b := p.idle[owner]
	delete(p.idle, owner)
	if p.ctx.Err() != nil {
		return
	}
	sort.Sort(b)
	ids := make([]string, len(b.sessions))
	for i := range b.sessions {
		ids[i] = b.sessions[i].ID
	}
	notIdle, err := p.exportIdle(b, ids)
	if err := p.importMissing(p.ctx, ids, 0); err != nil {
		p.stop(err)
		return
	}
	if err != nil {
		p.stop(err) // a node does not respond; its sessions are still idle in the next pass
		return
	}
	for i, id := range ids {
		var stays bool
		p.client.cfg.View(func(st *state.Reader) { _, stays = st.Session(id) })
		if stays && slices.Contains(notIdle, id) {
			p.startMove(id, b.targets[i])
		} else if stays {
			p.recordFailure(id, wire.Errorf(wire.Code_RETRY, "it was left out of a batch")) // a migration will show why
		}
	}
}

// exportIdle exports the sessions of a batch, which have the given ids. It returns those that need a migration.
func (p *pass) exportIdle(b *idleBatch, ids []string) (notIdle []string, err error) {
	ctx, cancel := context.WithTimeout(p.ctx, moveTimeout)
	defer cancel()
	if b.sessions[0].Valid {
		return p.director.MoveIdle(ctx, b.sessions, b.targets, p.requester())
	}
	_, err = p.client.commit(
		ctx,
		p.id.GetSource(),
		&wire.Command{Kind: &wire.Command_ExportUnowned{ExportUnowned: &wire.ExportUnowned{Handoff: p.id, Sessions: ids}}},
	)
	return nil, err
}

// startMove begins a live move, once fewer than movesMax are running.
func (p *pass) startMove(session string, to *wire.Owner) {
	select {
	case p.slots <- struct{}{}:
	case <-p.ctx.Done():
		return
	}
	req := migrate.Request{
		Session:  session,
		Target:   to.GetWorker(),
		Reason:   wire.Reason_REASON_LOAD_BALANCING,
		Deadline: moveTimeout,
		By:       p.requester(),
	}
	f := p.failureOf(session)
	if p.final {
		req.Reason, req.Disconnect = wire.Reason_REASON_EMERGENCY, true
	} else if f.count >= stuckFailures && p.client.cfg.Clock.Now()-f.since >= forceAfter && isResistance(f.err) {
		req.Reason, req.Disconnect = wire.Reason_REASON_EMERGENCY, wire.CodeOf(f.err) == wire.Code_CLIENT_CANNOT_REACH
	}
	p.moves.Go(func() {
		defer func() { <-p.slots }()
		if _, err := p.director.Migrate(p.ctx, req); err != nil {
			p.recordFailure(session, err)
		}
		if err := p.importMissing(p.ctx, []string{session}, importGrace); err != nil {
			p.stop(err)
		}
	})
}

// isResistance reports whether a move has failed because of the session's clients or of the application.
func isResistance(err error) bool {
	code := wire.CodeOf(err)
	return code == wire.Code_CLIENT_CANNOT_REACH || code == wire.Code_MOVE_REJECTED || code == wire.Code_MOVE_DEFERRED
}

// A scan finds sessions by slot, and MoveIdle takes them by id.

func (b *idleBatch) Len() int           { return len(b.sessions) }
func (b *idleBatch) Less(i, j int) bool { return b.sessions[i].ID < b.sessions[j].ID }
func (b *idleBatch) Swap(i, j int) {
	b.sessions[i], b.sessions[j], b.targets[i], b.targets[j] = b.sessions[j], b.sessions[i], b.targets[j], b.targets[i]
}
