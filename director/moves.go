package director

import (
	"cmp"
	"context"
	"io"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

// move is a migrate.Move together with the director's bookkeeping for it.
type move struct {
	req       migrate.Request
	to        *wire.Owner // the target, if already chosen; otherwise req.Target is resolved
	epoch     uint64      // if not 0, the move fails unless the session is still in this epoch
	job       *jobRun     // nil if the move belongs to no job
	place     int         // index in the job's plan; negative for a drain
	began     stamp       // the pacer's counts of adjustments when the move began
	holdsSlot bool        // the move occupies a slot of its job for each of its sessions
	// batch holds the sessions that were planned for a batch. It is nil for a move of req.Session.
	batch []state.Summary
	// evacuations holds the evacuations of this move's sessions, which start when it has ended.
	evacuations []*move

	order   uint64
	machine *migrate.Move
	ctx     context.Context
	cancel  context.CancelFunc

	// done is closed when report and err are final.
	done   chan struct{}
	report migrate.Report
	err    error
}

// sessionCount returns for how many sessions the move was planned.
func (m *move) sessionCount() int { return max(len(m.batch), 1) }

// sessionIDs yields the ids of those sessions. An adopted batch has none.
func (m *move) sessionIDs(yield func(string) bool) {
	if m.req.Session != "" {
		yield(m.req.Session)
		return
	}
	for i := range m.batch {
		if !yield(m.batch[i].ID) {
			return
		}
	}
}

// startMove begins, queues or rejects a requested move.
func (r *run) startMove(m *move) {
	switch {
	case r.ctx.Err() != nil:
		r.rejectMove(m, errNotLeader())
	case r.isMoving(m.req.Session):
		r.rejectMove(m, wire.Errorf(wire.Code_MIGRATION_ACTIVE, "session %q is being moved already; wait for that to end", m.req.Session))
	case len(r.moves) < r.cfg.MovesMax:
		r.beginMove(m)
	case len(r.queue) >= r.cfg.QueueMax:
		r.rejectMove(
			m,
			wire.Errorf(
				wire.Code_OVERLOADED,
				"%d migrations are under way and %d wait, which is the limit; retry later",
				len(r.moves),
				len(r.queue),
			),
		)
	default:
		// Insert after earlier requests of the same priority.
		at := len(r.queue)
		for at > 0 && r.queue[at-1].req.Priority > m.req.Priority {
			at--
		}
		r.queue = slices.Insert(r.queue, at, m)
		r.queued[m.req.Session] = m
	}
}

// startQueuedMoves begins queued requests while there are free slots.
func (r *run) startQueuedMoves() {
	for len(r.queue) > 0 && len(r.moves) < r.cfg.MovesMax {
		m := r.queue[0]
		r.queue = slices.Delete(r.queue, 0, 1)
		delete(r.queued, m.req.Session)
		r.beginMove(m)
	}
}

// rejectQueuedMove fails the queued request for a session, if there is one.
func (r *run) rejectQueuedMove(session string, err *wire.Error) {
	if m := r.queued[session]; m != nil {
		r.queue = slices.DeleteFunc(r.queue, func(other *move) bool { return other == m })
		delete(r.queued, session)
		r.rejectMove(m, err)
	}
}

// rejectMove fails a move that has not begun.
func (r *run) rejectMove(m *move, err *wire.Error) {
	m.report = migrate.Report{Session: m.req.Session, To: m.req.Target, State: migrate.Failed, Why: err.Error()}
	m.err = err
	close(m.done)
}

// beginMove creates the state machine of a move and starts it.
func (r *run) beginMove(m *move) {
	p := migrate.Params{
		Request: m.req, Nonce: make([]byte, wire.IDBytes),
		ClusterID: r.cfg.ClusterID(), Timeout: m.req.Deadline,
	}
	tok, err := migrate.NewToken(r.cfg.Rand)
	if err == nil {
		_, err = io.ReadFull(r.cfg.Rand, p.Nonce)
	}
	if err != nil {
		r.rejectMove(m, wire.AsError(err))
		return
	}
	p.Token = tok
	r.addMove(m, migrate.NewMove(p, r.cfg.Clock.Now()))
}

// adoptMigration takes over an unfinished migration that no director is running.
func (r *run) adoptMigration(mig *wire.Migration) {
	m := &move{req: migrate.Request{Session: mig.GetSession()}, done: make(chan struct{})}
	r.cfg.Log.Info("migration without a director", "migration", mig.GetId(), "session", mig.GetSession(), "phase", mig.GetPhase())
	r.addMove(m, migrate.AdoptMove(mig, r.cfg.Clock.Now()))
}

// addMove registers a move with its state machine and starts it.
func (r *run) addMove(m *move, h *migrate.Move) {
	r.maint.order++
	m.order, m.machine = r.maint.order, h
	m.ctx, m.cancel = context.WithCancel(r.ctx)
	r.moves[m] = struct{}{}
	// The session of an adopted migration may already be moving again (H3).
	for id := range m.sessionIDs {
		if r.bySession[id] == nil {
			r.bySession[id] = m
		}
	}
	if m.job != nil {
		m.job.open++
		r.takeJobSlot(m)
	}
	r.stepMove(m, migrate.Input{Kind: migrate.InStart})
}

// stepMove passes an input to a move and carries out the actions.
func (r *run) stepMove(m *move, in migrate.Input) {
	if _, ok := r.moves[m]; !ok {
		return // the move has already ended
	}
	for _, a := range append([]migrate.Action(nil), m.machine.Step(r.cfg.Clock.Now(), in)...) {
		r.runAction(m, a)
	}
	if m.holdsSlot && m.machine.State() >= migrate.Verifying {
		r.handleJobPivot(m)
	}
}

func (r *run) runAction(m *move, a migrate.Action) {
	if r.ctx.Err() != nil && a.Kind != migrate.ActFinish {
		return // this node no longer leads: start nothing new
	}
	switch a.Kind {
	case migrate.ActCheck:
		plan, err := r.resolveMovePlan(m)
		r.stepMove(m, migrate.Input{Kind: migrate.InChecked, Plan: plan, Err: err})
	case migrate.ActConfirm:
		if m.batch != nil {
			r.selectAndConfirmBatch(m, a)
		} else {
			r.queueConfirm(m, a)
		}
	case migrate.ActPropose:
		r.out = append(r.out, proposal{a.Command, func(res *wire.Result, err error) {
			r.handleResult(m, a.Command, res, err)
		}})
	case migrate.ActPrepare, migrate.ActInvite, migrate.ActAwaitWarm:
		r.callWorkerAsync(m, a)
	case migrate.ActSendSession:
		r.queueTransfer(m, a)
	case migrate.ActObserve:
		var in migrate.Input
		var changed bool
		r.cfg.View(func(s *state.Reader) { in, changed = m.observedInput(s) })
		if changed {
			r.stepMove(m, in)
		}
	case migrate.ActFinish:
		r.finishMove(m)
	}
}

// handleResult passes the result of a move's command to the move.
func (r *run) handleResult(m *move, cmd *wire.Command, res *wire.Result, err error) {
	if wire.CodeOf(err) == wire.Code_SHUTTING_DOWN {
		// The outcome of the command is unknown.
		if _, ok := r.moves[m]; ok {
			r.abandonMove(m)
		}
		return
	}
	r.stepMove(m, migrate.Input{Kind: migrate.InProposed, Command: cmd, Result: res, Err: err})
}

// abandonMove drops an unfinished move, which the next director will finish.
func (r *run) abandonMove(m *move) {
	m.report = r.moveReport(m)
	m.err = wire.Errorf(wire.Code_UNAVAILABLE,
		"this director stopped in state %v; the next leader finishes the move, see the list of migrations", m.machine.State())
	r.removeMove(m)
}

// endedMovesMax is how many reports of ended migrations a director keeps. It is the default length of the list that
// "baton moves" prints.
const endedMovesMax = 50

func (r *run) finishMove(m *move) {
	m.report = r.moveReport(m)
	m.err = m.machine.Err()
	if m.report.Migration != 0 {
		r.ended = append(r.ended[max(0, len(r.ended)+1-endedMovesMax):], m.report)
	}
	if m.err != nil && m.err != error(errNoBatch) {
		r.cfg.Log.Info("migration did not complete", "migration", m.report.Migration, "session", m.req.Session, "err", m.err)
	}
	if m.machine.State() == migrate.Completed {
		r.cfg.Meter.RecordMoves(m.machine.Migration().SessionCount(), m.machine.PauseDuration())
	} else if m.report.Migration != 0 {
		r.cfg.Meter.RecordFailedMove()
	}
	switch {
	case m.holdsSlot && m.machine.State() == migrate.Completed:
		r.handleJobPivot(m)
	case m.holdsSlot && m.batch == nil:
		r.handleJobFailure(r.cfg.Clock.Now(), m)
	}
	if m.batch != nil {
		r.handleBatchEnd(r.cfg.Clock.Now(), m)
	}
	r.removeMove(m)
}

func (r *run) removeMove(m *move) {
	m.cancel()
	delete(r.moves, m)
	for id := range m.sessionIDs {
		if r.bySession[id] == m {
			delete(r.bySession, id)
		}
	}
	if m.job != nil {
		r.releaseJobSlot(m)
		m.job.open--
		r.refillSoon = true // this may have been the job's last move
	}
	close(m.done)
	for _, next := range m.evacuations {
		r.startEvacuation(next)
	}
}

func (r *run) moveReport(m *move) migrate.Report {
	return m.machine.Report(r.cfg.Clock.Now(), r.cfg.Clock.Wall())
}

// reportForLeavingCaller returns the current report for a caller that stops waiting. m.err is valid
// only if ended is true.
func (r *run) reportForLeavingCaller(m *move) (rep migrate.Report, ended bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	select {
	case <-m.done:
		return m.report, true
	default:
	}
	if m.machine == nil {
		return migrate.Report{Session: m.req.Session, To: m.req.Target}, false
	}
	return r.moveReport(m), false
}

// callWorkerAsync sends a move's request to a worker on a separate goroutine.
func (r *run) callWorkerAsync(m *move, a migrate.Action) {
	mig := m.machine.Migration()
	var source, target *wire.WorkerRow
	var sourceCell *uint32
	r.cfg.View(func(s *state.Reader) {
		if foreign, _ := s.Cells().ForeignWorker(mig.GetTarget().GetWorker()); foreign != nil {
			sourceCell = new(s.Cells().ID())
		}
		source, target = s.Worker(mig.GetSource().GetWorker()), s.Cells().AnyWorker(mig.GetTarget().GetWorker())
	})
	ctx := r.moveContext(m, a.Within)
	in := migrate.Input{Kind: migrate.ResponseKind(a.Kind)}
	if err := checkIncarnations(mig, source, target); err != nil {
		// Deliver the error asynchronously: steps must not nest.
		in.Err = err
		r.runAsync(func() func() { return func() { r.handleResponse(m, in) } })
		return
	}
	attached, token := m.machine.Plan().Attached, m.machine.Params().Token
	batch, partialAfter := m.machine.Plan().Batch, a.Within/2
	var batchToken []byte
	if batch != nil {
		batchToken, partialAfter = token[:], min(partialAfter, batchWarmTimeout)
	}
	r.runAsync(func() func() {
		switch a.Kind {
		case migrate.ActPrepare:
			_, in.Err = r.cfg.Call.Prepare(
				ctx,
				target,
				&wire.PrepareReq{Migration: mig, Attached: attached, SourceCell: sourceCell, Batch: batch, Token: batchToken},
			)
		case migrate.ActInvite:
			var resp *wire.InviteResp
			resp, in.Err = r.cfg.Call.Invite(ctx, source, &wire.InviteReq{
				Migration: mig, Token: token[:], Endpoint: target.GetEndpoint(), TargetName: target.GetName(), Batch: batch,
			})
			in.Clients = resp.GetClients()
		case migrate.ActAwaitWarm:
			var resp *wire.WarmResp
			resp, in.Err = r.cfg.Call.AwaitWarm(ctx, target, &wire.WarmReq{
				Migration: mig.GetId(), Session: mig.GetSession(), Clients: a.Clients, PartialAfterUs: uint64(partialAfter.Microseconds()),
			})
			in.Clients = resp.GetClients()
		case migrate.ActSendSession:
			in.Sent, in.Err = r.cfg.Call.SendSession(ctx, source, &wire.SendSessionReq{
				Migration: mig, TargetAddr: target.GetEndpoint().MgmtAddr(), Warm: a.Clients, Disconnect: m.req.Disconnect, Batch: batch,
			})
		}
		return func() { r.handleResponse(m, in) }
	})
}

// handleResponse passes a worker's response to the move.
func (r *run) handleResponse(m *move, in migrate.Input) {
	if in.Kind == migrate.InSessionSent {
		r.releaseTransfer(m)
	}
	r.stepMove(m, in)
}

// runAsync runs work on a new goroutine, then runs the callback that work returns in the
// loop.
func (r *run) runAsync(work func() func()) {
	r.wg.Go(func() {
		r.postToLoop(work())
	})
}

// moveContext returns the context for a call of m. It reports a deadline d from now,
// but is canceled only when the move ends: migrate.Move enforces the timeout on the
// director's clock.
func (r *run) moveContext(m *move, d time.Duration) context.Context {
	return callContext{m.ctx, env.DeadlineAfter(d)}
}

// callContext reports a deadline without enforcing it.
type callContext struct {
	context.Context
	deadline time.Time
}

func (c callContext) Deadline() (time.Time, bool) { return c.deadline, true }

// checkIncarnations returns an error if source or target has restarted or was fenced.
// Such a worker does not know the migration, and the store would refuse the pivot.
func checkIncarnations(m *wire.Migration, source, target *wire.WorkerRow) error {
	if !isCurrentIncarnation(m.GetSource(), source) {
		return wire.Errorf(wire.Code_SOURCE_STALE, "it restarted or was fenced")
	}
	if !isCurrentIncarnation(m.GetTarget(), target) {
		return wire.Errorf(wire.Code_TARGET_STALE, "the target restarted or was fenced")
	}
	return nil
}

func isCurrentIncarnation(o *wire.Owner, w *wire.WorkerRow) bool {
	return w.GetIncarnation() == o.GetIncarnation() && w.GetState() != wire.WorkerState_WORKER_STATE_FENCED
}

// resolveMovePlan looks up the source and target of a move in the store.
func (r *run) resolveMovePlan(m *move) (plan *migrate.Plan, err error) {
	if m.batch != nil {
		return &migrate.Plan{Source: m.batch[0].Owner, Target: m.to}, nil // selectAndConfirmBatch checks the sessions
	}
	r.cfg.View(func(s *state.Reader) { plan, err = r.resolveMovePlanIn(m, s) })
	return plan, err
}

func (r *run) resolveMovePlanIn(m *move, s *state.Reader) (*migrate.Plan, error) {
	sum, ok := s.Session(m.req.Session)
	if !ok {
		code := s.Location(m.req.Session).GetGone()
		if code == wire.Code_OK {
			code = wire.Code_UNKNOWN_SESSION
		}
		return nil, wire.Errorf(code, "there is no session %q", m.req.Session)
	}
	if !sum.Valid {
		return nil, wire.Errorf(wire.Code_NO_OWNER, "session %q has no valid owner and is about to get one; retry", sum.ID)
	}
	if mig := s.Migration(sum.Migration); mig.GetPhase() == wire.Phase_PHASE_BEGUN {
		return nil, wire.Errorf(
			wire.Code_MIGRATION_ACTIVE,
			"session %q is being moved already, by migration %d; wait for that to end",
			sum.ID,
			sum.Migration,
		)
	}
	if m.epoch != 0 && sum.Epoch != m.epoch {
		return nil, wire.Errorf(wire.Code_STALE_EPOCH, "session %q has moved since this was planned", sum.ID)
	}
	to := m.to
	if to == nil {
		var err error
		if to, err = r.resolveTarget(m, s, &sum); err != nil {
			return nil, err
		}
	}
	return &migrate.Plan{Source: sum.Owner, Target: to, SourceEpoch: sum.Epoch, Attached: sum.Attached > 0}, nil
}

// resolveTarget finds the worker that a request names by id or name, or places the
// session if it names none.
func (r *run) resolveTarget(m *move, s *state.Reader, sum *state.Summary) (*wire.Owner, error) {
	if m.req.Target == "" {
		p := newPlacer(s, r.cfg.Alive, nil)
		p.policy = r.cfg.Placement
		if to := p.placeElsewhere(sum, sum.Owner.GetWorker()); to != nil {
			return to, nil
		}
		return nil, p.explainStay(sum, sum.Owner.GetWorker())
	}
	w := s.Cells().AnyWorker(m.req.Target) // only a handoff names a worker of another cell
	if w == nil {
		for _, o := range s.Workers() {
			if o.GetName() == m.req.Target && (w == nil || w.GetState() == wire.WorkerState_WORKER_STATE_FENCED) {
				w = o // a new worker may reuse the name of a fenced worker
			}
		}
	}
	switch {
	case w == nil:
		return nil, wire.Errorf(wire.Code_UNKNOWN_WORKER, "no worker has the id or name %q; see the cluster's status", m.req.Target)
	case w.GetId() == sum.Owner.GetWorker():
		return nil, wire.Errorf(wire.Code_SAME_NODE, "session %q is on worker %q already", sum.ID, m.req.Target)
	case w.GetState() == wire.WorkerState_WORKER_STATE_FENCED:
		return nil, wire.Errorf(wire.Code_WORKER_FENCED, "worker %q is fenced; choose another, or restart it", m.req.Target)
	case w.GetState() == wire.WorkerState_WORKER_STATE_DRAINING:
		return nil, wire.Errorf(wire.Code_TARGET_DRAINING, "worker %q is being drained; choose another, or end the drain", m.req.Target)
	case w.GetStateVersion() < sum.StateVersion:
		return nil, wire.Errorf(
			wire.Code_STATE_TOO_NEW,
			"session %q has state version %d, worker %q only %d; choose another",
			sum.ID,
			sum.StateVersion,
			m.req.Target,
			w.GetStateVersion(),
		)
	case s.LacksApp(w, sum.ID):
		return nil, errNoApp(sum.ID, w.GetName())
	}
	return &wire.Owner{Worker: w.GetId(), Incarnation: w.GetIncarnation()}, nil
}

// findOrphanedMigrations returns the begun or pivoted migrations that this director is not running.
func (r *run) findOrphanedMigrations(s *state.Reader) []*wire.Migration {
	ours := make(map[string]bool, len(r.moves))
	for m := range r.moves {
		// Match by nonce, because a move has no id while its Begin is pending.
		ours[string(m.machine.Params().Nonce)] = true
	}
	return s.ActiveMigrationsExcept(func(nonce []byte) bool { return ours[string(nonce)] }, r.cfg.AssignBatch)
}

// observation is an input for a move, derived from the applied state.
type observation struct {
	m  *move
	in migrate.Input
}

// observeMoves returns an input for each move whose migration has pivoted or ended in
// the applied state. The caller processes them outside View, because a step may call
// View itself.
func (r *run) observeMoves(s *state.Reader) []observation {
	var all []observation
	for m := range r.moves {
		if in, changed := m.observedInput(s); changed {
			all = append(all, observation{m, in})
		}
	}
	slices.SortFunc(all, func(a, b observation) int { return cmp.Compare(a.m.order, b.m.order) })
	return all
}

// observedInput returns the InObserved input for a move. It returns false if the migration is
// still in phase BEGUN, or if s has not yet applied its BeginMigration.
func (m *move) observedInput(s *state.Reader) (in migrate.Input, changed bool) {
	mig := m.machine.Migration()
	if mig == nil || s.Index() < mig.GetId()>>state.PositionBits {
		return in, false
	}
	if s.MigrationPhase(mig.GetId()) == wire.Phase_PHASE_BEGUN {
		return in, false
	}
	in = migrate.Input{Kind: migrate.InObserved, Migration: s.Migration(mig.GetId())}
	if _, ok := s.Session(m.req.Session); !ok && !mig.IsBatch() {
		in.Gone = s.Location(m.req.Session).GetGone()
	}
	return in, true
}
