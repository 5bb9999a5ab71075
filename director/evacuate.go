package director

import (
	"context"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// evacuateEvery is how often the workers' apps are compared.
	evacuateEvery = 500 * time.Millisecond
	// AppGrace is how long a worker may lack an app that another has, before its sessions leave. An app that starts or stops
	// does so at all nodes within that time, so its deploy moves nothing.
	AppGrace = 5 * time.Second
	// evacuationsMax bounds the concurrent migrations of one lack, like the transfers of a drain.
	evacuationsMax = 16
)

// lack is a worker's incarnation without an app for the sessions with a prefix, for which an active worker has one.
type lack struct {
	worker      string
	incarnation uint64
	prefix      string
}

// evacuator moves sessions from workers that lack their app to workers that have it. It needs no job, because the
// remaining sessions follow from the state.
type evacuator struct {
	d *Director

	mu      sync.Mutex
	since   map[lack]time.Duration // when each lack began, or its last pass has left a session behind
	running map[lack]bool          // the lacks with a pass under way
	// idleTurns has a channel for each worker, which holds a value while the worker moves idle sessions.
	idleTurns map[string]chan struct{}
}

func newEvacuator(d *Director) *evacuator {
	return &evacuator{d: d, running: map[lack]bool{}, idleTurns: map[string]chan struct{}{}}
}

// run gives each lack passes of its own, so that a slow move delays no other worker or type of session.
func (e *evacuator) run(ctx context.Context) {
	var passes sync.WaitGroup
	defer passes.Wait()
	clock := e.d.cfg.Clock
	for env.Sleep(ctx, clock, evacuateEvery) == nil {
		for _, l := range e.updateLacks(clock.Now()) {
			passes.Go(func() { e.endPass(l, e.evacuate(ctx, l)) })
		}
	}
}

// endPass allows the next pass for a lack. If this pass has left a session behind, the next waits for AppGrace.
func (e *evacuator) endPass(l lack, isEmpty bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.running, l)
	if !isEmpty {
		e.since[l] = e.d.cfg.Clock.Now()
	}
}

// updateLacks returns the lacks that have lasted for AppGrace and have no pass under way. The caller must run a pass
// for each, and then call endPass.
func (e *evacuator) updateLacks(now time.Duration) (due []lack) {
	var workers []*wire.WorkerRow
	e.d.cfg.View(func(s *state.Reader) { workers = s.Workers() })
	e.mu.Lock()
	defer e.mu.Unlock()
	before, prefixes := e.since, state.AppsOfActive(workers)
	e.since = map[lack]time.Duration{}
	for _, w := range workers {
		for _, prefix := range prefixes {
			if w.GetState() == wire.WorkerState_WORKER_STATE_FENCED || w.HasApp(prefix) {
				continue
			}
			l := lack{w.GetId(), w.GetIncarnation(), prefix}
			since, known := before[l]
			if !known {
				since = now
			}
			e.since[l] = since
			if now-since >= AppGrace && !e.running[l] {
				e.running[l] = true
				due = append(due, l)
			}
		}
	}
	return due
}

// evacuate tries once to move each session of a type off the node that lacks its app. It reports whether all have left.
func (e *evacuator) evacuate(ctx context.Context, l lack) (isEmpty bool) {
	for page := (state.Page{Prefix: l.prefix, Limit: e.d.cfg.AssignBatch}); ctx.Err() == nil; {
		placed, last := e.placePage(l, page)
		page.After = last
		if last == "" {
			break
		}
		if n := len(placed.sessions) + len(placed.migrating); n > 0 {
			e.d.cfg.Log.Info(
				"sessions leave a node that has no app for them",
				"worker", l.worker,
				"prefix", l.prefix,
				"sessions", n,
			)
			e.move(ctx, placed)
		}
	}
	_, last := e.placePage(l, state.Page{Prefix: l.prefix, Limit: 1})
	return last == ""
}

// evacuees are sessions that can move to an app now.
type evacuees struct {
	sessions  []state.Summary // these may be idle
	targets   []*wire.Owner   // one for each of the sessions
	migrating []string        // the ids of the sessions that have a migration, which the log does not move as idle
}

// placePage returns the evacuees on a page. last is the page's last id, or "".
func (e *evacuator) placePage(l lack, page state.Page) (placed evacuees, last string) {
	e.d.cfg.View(func(s *state.Reader) {
		list := s.SessionsOf(l.worker, page)
		if len(list) == 0 {
			return
		}
		last = list[len(list)-1].ID
		p := newPlacer(s, e.d.cfg.Alive, nil)
		p.policy = e.d.cfg.Placement
		for _, sum := range list {
			if !sum.Valid || !s.LacksApp(s.Worker(l.worker), sum.ID) {
				continue
			}
			switch to := p.placeElsewhere(&sum, l.worker); {
			case !s.Worker(to.GetWorker()).HasApp(sum.ID):
			case sum.Migration != 0:
				placed.migrating = append(placed.migrating, sum.ID)
			default:
				placed.sessions = append(placed.sessions, sum)
				placed.targets = append(placed.targets, to)
			}
		}
	})
	return placed, last
}

// evacuationBy is the requester in the history of an evacuated session.
const evacuationBy = "evacuation of a node without the app"

// move moves the idle sessions in one command, and each other session by a migration.
func (e *evacuator) move(ctx context.Context, placed evacuees) {
	notIdle, err := e.moveIdle(ctx, placed.sessions, placed.targets)
	if err != nil {
		e.d.cfg.Log.Warn("sessions cannot leave a node that has no app for them", "err", err)
	}
	var moves sync.WaitGroup
	defer moves.Wait()
	slots := make(chan struct{}, evacuationsMax)
	for _, id := range append(notIdle, placed.migrating...) {
		slots <- struct{}{}
		moves.Go(func() {
			defer func() { <-slots }()
			e.migrate(ctx, id)
		})
	}
}

// moveIdle is Director.MoveIdle, for one batch of a worker at a time. The log refuses a batch that another has overtaken.
func (e *evacuator) moveIdle(ctx context.Context, sessions []state.Summary, targets []*wire.Owner) (notIdle []string, err error) {
	if len(sessions) == 0 {
		return nil, nil
	}
	turn := e.idleTurnOf(sessions[0].Owner.GetWorker())
	turn <- struct{}{}
	defer func() { <-turn }()
	ctx, cancel := context.WithTimeout(ctx, idleBatchTimeout)
	defer cancel()
	return e.d.MoveIdle(ctx, sessions, targets, evacuationBy)
}

func (e *evacuator) idleTurnOf(worker string) chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.idleTurns[worker] == nil {
		e.idleTurns[worker] = make(chan struct{}, 1)
	}
	return e.idleTurns[worker]
}

// migrate moves a session, unless its owner has an app again. Nobody is served until then, so the move waits for no
// client: the source disconnects them, and they attach again (P11).
func (e *evacuator) migrate(ctx context.Context, session string) {
	req := migrate.Request{Session: session, Reason: wire.Reason_REASON_PLANNED_MAINTENANCE, By: evacuationBy, Disconnect: true}
	_, _ = e.d.migrate(ctx, req, (*run).startEvacuation) // the director logs a failure, and the next pass retries
}

// errEvacuated ends a move that an evacuation replaces.
var errEvacuated = wire.Errorf(wire.Code_NO_APP, "the session's node has lost its app, so the session is evacuated instead")

// startEvacuation is startMove for an evacuation. Other moves may wait for minutes, so the evacuation does not queue
// behind them, and replaces another move of its session.
func (r *run) startEvacuation(m *move) {
	id := m.req.Session
	var lacksApp bool
	r.cfg.View(func(s *state.Reader) {
		sum, _ := s.Session(id)
		lacksApp = sum.Valid && s.LacksApp(s.Worker(sum.Owner.GetWorker()), id)
	})
	switch other := r.bySession[id]; {
	case r.ctx.Err() != nil:
		r.rejectMove(m, errNotLeader())
	case !lacksApp:
		r.rejectMove(m, wire.Errorf(wire.Code_RETRY, "session %q needs no evacuation any more", id))
	case other != nil:
		// The evacuation starts in the step that ends the other move, so that no drain takes the session in between.
		other.evacuations = append(other.evacuations, m)
		r.stepMove(other, migrate.Input{Kind: migrate.InCancel, Err: errEvacuated})
	default:
		r.rejectQueuedMove(id, errEvacuated)
		r.beginMove(m)
	}
}
