package director

import (
	"context"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store"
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
	e.d.cfg.View(func(s *store.Reader) { workers = s.Workers() })
	e.mu.Lock()
	defer e.mu.Unlock()
	before, prefixes := e.since, store.AppsOfActive(workers)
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
	for page := (store.Page{Prefix: l.prefix, Limit: e.d.cfg.AssignBatch}); ctx.Err() == nil; {
		sessions, targets, last := e.placePage(l, page)
		page.After = last
		if last == "" {
			break
		}
		if len(sessions) > 0 {
			e.d.cfg.Log.Info(
				"sessions leave a node that has no app for them",
				"worker", l.worker,
				"prefix", l.prefix,
				"sessions", len(sessions),
			)
			e.move(ctx, sessions, targets)
		}
	}
	_, _, last := e.placePage(l, store.Page{Prefix: l.prefix, Limit: 1})
	return last == ""
}

// placePage returns the sessions on a page that can move to an app now, and their targets. last is the page's last id, or "".
func (e *evacuator) placePage(l lack, page store.Page) (sessions []store.Summary, targets []*wire.Owner, last string) {
	e.d.cfg.View(func(s *store.Reader) {
		list := s.SessionsOf(l.worker, page)
		if len(list) == 0 {
			return
		}
		last = list[len(list)-1].ID
		p := newPlacer(s, e.d.cfg.Alive, nil)
		p.policy = e.d.cfg.Placement
		for _, sum := range list {
			if !sum.Valid || sum.Migration != 0 || !s.LacksApp(s.Worker(l.worker), sum.ID) {
				continue
			}
			if to := p.placeElsewhere(&sum, l.worker); s.Worker(to.GetWorker()).HasApp(sum.ID) {
				sessions, targets = append(sessions, sum), append(targets, to)
			}
		}
	})
	return sessions, targets, last
}

// evacuationBy is the requester in the history of an evacuated session.
const evacuationBy = "evacuation of a node without the app"

// move moves the idle sessions in one command, and each other session by a migration.
func (e *evacuator) move(ctx context.Context, sessions []store.Summary, targets []*wire.Owner) {
	notIdle, err := e.moveIdle(ctx, sessions, targets)
	if err != nil {
		e.d.cfg.Log.Warn("sessions cannot leave a node that has no app for them", "err", err)
	}
	var moves sync.WaitGroup
	defer moves.Wait()
	slots := make(chan struct{}, evacuationsMax)
	for _, id := range notIdle {
		slots <- struct{}{}
		moves.Go(func() {
			defer func() { <-slots }()
			e.migrate(ctx, id)
		})
	}
}

// moveIdle is Director.MoveIdle, for one batch of a worker at a time. The log refuses a batch that another has overtaken.
func (e *evacuator) moveIdle(ctx context.Context, sessions []store.Summary, targets []*wire.Owner) (notIdle []string, err error) {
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
	var lacksApp bool
	e.d.cfg.View(func(s *store.Reader) {
		sum, _ := s.Session(session)
		lacksApp = sum.Valid && s.LacksApp(s.Worker(sum.Owner.GetWorker()), session)
	})
	if !lacksApp {
		return
	}
	req := migrate.Request{Session: session, Reason: wire.Reason_REASON_PLANNED_MAINTENANCE, By: evacuationBy, Disconnect: true}
	_, _ = e.d.Migrate(ctx, req) // the director logs a failure, and the next pass retries
}
