package worker

import (
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store"
)

// successors is what clients know beforehand for a crash of this node: the worker that
// takes their session, and over how much time they spread their reconnects. It is a
// hint: the director decides, by the same rule, among the workers that it knows to be
// alive.
type successors struct {
	mu      sync.Mutex
	known   bool // workers and infos are as the local state machine has them
	workers []migrate.Candidate
	infos   []*wire.NodeInfo
	told    Spread // the one that all clients know
	reviews bool   // a timer looks whether it has shrunk
	telling bool   // a goroutine notifies all clients
	again   bool   // and must start again
}

// Spread is over how long the clients of a node are to come elsewhere if it dies.
type Spread struct{ Members, Listeners time.Duration }

func (s Spread) of(att *attachment) time.Duration {
	if att.listens {
		return s.Listeners
	}
	return s.Members
}

// outgrows reports whether a spread has become twice what a client knows, or more.
func outgrows(now, known time.Duration) bool { return now > known && now >= 2*known }

// differs reports whether it has become twice or half that.
func differs(now, known time.Duration) bool { return outgrows(now, known) || outgrows(known, now) }

// forget makes the next look read the workers again.
func (u *successors) forget() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.known = false
}

// successor returns the worker that would take a session of this one, nil if there is
// none.
func (w *Worker) successor(session string) *wire.NodeInfo {
	u := &w.successors
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.known {
		u.known, u.workers, u.infos = true, nil, nil
		w.cfg.View(func(st *store.Store) {
			for _, r := range st.Workers() {
				u.workers = append(u.workers, migrate.Candidate{
					ID: r.GetId(), Capacity: r.GetCapacity(), Eligible: r.GetState() == wire.WorkerState_WORKER_STATE_ACTIVE,
				})
				u.infos = append(u.infos, NodeInfo(r))
			}
		})
	}
	if i, ok := migrate.Successor(session, w.cfg.ID, u.workers); ok {
		return u.infos[i]
	}
	return nil
}

func (w *Worker) spread() Spread {
	if w.cfg.Spread == nil {
		return Spread{}
	}
	return w.cfg.Spread()
}

// reviewEvery is how often a node with a spread looks whether it has lost many clients.
const reviewEvery = 2 * time.Second

// review notifies the clients if the spread is news to them. For as long as there is one, it looks
// again every reviewEvery: a few clients are not to wait as if the crowd were still there.
func (w *Worker) review(spread Spread, news func(now, known time.Duration) bool) {
	u := &w.successors
	u.mu.Lock()
	changed := news(spread.Members, u.told.Members) || news(spread.Listeners, u.told.Listeners)
	if changed {
		u.told = spread
	}
	if u.told != (Spread{}) && !u.reviews && !w.closed.Load() {
		u.reviews = true
		w.cfg.Clock.AfterFunc(reviewEvery, func() {
			u.mu.Lock()
			u.reviews = false
			u.mu.Unlock()
			if !w.closed.Load() {
				w.review(w.spread(), differs)
			}
		})
	}
	u.mu.Unlock()
	if changed && !w.closed.Load() {
		w.tellSuccessors()
	}
}

// foretell returns the successor and the spread for an attachment, and remembers them
// as known to the client. s.mu is held.
func (s *session) foretell(att *attachment) (*wire.NodeInfo, uint64) {
	to, spread := s.w.successor(s.id), s.w.spread()
	att.successor, att.spread = endpointOf(to), spread.of(att)
	s.w.review(spread, outgrows) // it may rise and fall with each client
	return to, uint64(att.spread / time.Microsecond)
}

// tellSuccessors sends all attached clients what has changed for them, on a goroutine
// of its own.
func (w *Worker) tellSuccessors() {
	u := &w.successors
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.telling {
		u.again = true
		return
	}
	u.telling = true
	w.spawn(func() {
		for again := true; again; {
			for _, s := range w.all() {
				s.tellSuccessor()
			}
			u.mu.Lock()
			again, u.again = u.again && !w.closed.Load(), false
			u.telling = again
			u.mu.Unlock()
		}
	})
}

// all lists the sessions that this worker holds anything of.
func (w *Worker) all() []*session {
	w.mu.RLock()
	defer w.mu.RUnlock()
	all := make([]*session, 0, len(w.sessions))
	for _, s := range w.sessions {
		all = append(all, s)
	}
	return all
}

// endpoint is a node where clients find it.
type endpoint struct {
	node, host string
	port       uint32
}

func endpointOf(n *wire.NodeInfo) endpoint {
	return endpoint{n.GetId(), n.GetHost(), n.GetUserPort()}
}

func (s *session) tellSuccessor() {
	to, spread := s.w.successor(s.id), s.w.spread()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, q := range s.queues {
		att := q.att
		if s.act == nil || s.act.numbers[att.name] != att.number {
			continue // its Attached will say
		}
		if att.successor == endpointOf(to) && !differs(spread.of(att), att.spread) {
			continue
		}
		att.successor, att.spread = endpointOf(to), spread.of(att)
		_ = att.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Successor{Successor: &wire.Successor{
			Node: to, SpreadUs: uint64(att.spread / time.Microsecond),
		}}})
	}
}
