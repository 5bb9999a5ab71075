package worker

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/internal/move"
)

// actors implements move.Actors, which documents what each operation guarantees. The operations of a move's source are
// in move_freeze.go, and those of its target in move_pivot.go. It also implements ingress.Sessions, in attach.go.
type actors struct{ w *Worker }

// Source returns the part of the worker that moves sessions to other nodes.
func (w *Worker) Source() *move.Source { return w.source }

// Target returns the part of the worker that receives sessions from other nodes.
func (w *Worker) Target() *move.Target { return w.target }

func (w *Worker) moveConfig() move.Config {
	return move.Config{
		Actors:         actors{w},
		Live:           w.live,
		SuspendRoom:    w.rooms.Handlers.Suspend,
		Self:           w.selfAsOwner,
		ClusterID:      w.cfg.ClusterID,
		Available:      func() bool { return !w.closed.Load() && !w.Stalled() },
		View:           w.cfg.View,
		Changed:        w.changed.nextWake,
		Propose:        w.propose,
		ProposeAndWait: w.proposeAndWait,
		NextNumber:     func() uint64 { return w.numbers.Add(1) },
		Transfer:       w.cfg.Peers.Transfer,
		SourceCells:    w.cfg.SourceCells,
		Seals:          w.cfg.Seals,
		Clock:          w.cfg.Clock,
		Rand:           w.cfg.Rand,
		Logger:         w.cfg.Logger,
		Spawn:          w.spawn,
	}
}

func (a actors) Status(id string) move.Status {
	s := a.w.findSession(id)
	if s == nil {
		return move.Status{}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status()
}

// status describes the session for the rules of moves. s.mu is held.
func (s *session) status() move.Status {
	st := move.Status{InMemory: true, Serving: s.service() == serviceServing, HandlerRuns: s.running != nil}
	if s.act != nil {
		st.Epoch = s.act.epoch
		st.KnownClients = len(s.act.windows)
	}
	if s.freeze != nil {
		st.FrozenFor = s.freeze.migration
	}
	for client := range s.connectedMembers() {
		st.Connected = append(st.Connected, client)
	}
	return st
}

// Reserve adds a session to the worker's table with its actor blocked, as if a command were in flight.
func (a actors) Reserve(id string) move.Reserved {
	w := a.w
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.sessions[id] != nil {
		return nil
	}
	s := newSession(w, id)
	s.actor = actorCommitting
	w.sessions[id] = s
	return reservation{s}
}

// reservation implements move.Reserved.
type reservation struct{ s *session }

func (r reservation) Release() {
	r.s.mu.Lock()
	r.s.enter(actorWorking)
	r.s.mu.Unlock()
	r.s.runActor()
}

func (r reservation) Activate(result *wire.Result, h move.Handover) {
	o := handoverOp(h)
	r.s.finishCommit([]*wire.Result{result}, nil, o.before, func(res []*wire.Result, err error) { o.done(r.s, res, err) })
}
