package worker

import (
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store"
)

// successors holds the hints that clients get in advance for a crash of this
// node: the worker that will take their session, and the window over which to
// spread their reconnects. The director decides, by the same rule, among the
// workers that it knows to be alive.
type successors struct {
	w *Worker

	mu         sync.Mutex
	known      bool // workers and infos match the local state machine
	workers    []migrate.Candidate
	infos      []*wire.NodeInfo
	announced  Spread // the spread last announced to all clients
	reviews    bool   // a timer is set to check whether the spread has shrunk
	announcing bool   // a goroutine is sending the hints to all clients
	again      bool   // the hints changed meanwhile, so the goroutine must send them again

	standbyQuota standbyQuota
}

// soonStandbysPerSecond is how many clients in a second may open their standby stream without a delay. It is also the most
// that may do so at once.
const soonStandbysPerSecond = 128

// standbyQuota tells a few changes of the successor from the many of a large failover or drain. A client needs its standby
// stream to notice a crash quickly, but thousands of new streams would delay the calls that wait for the same nodes.
type standbyQuota struct {
	mu       sync.Mutex
	refilled time.Duration // when the whole quota is available again
}

// take reports whether one more client may open its standby stream soon.
func (q *standbyQuota) take(now time.Duration) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	refilled := max(q.refilled, now) + time.Second/soonStandbysPerSecond
	if refilled > now+time.Second {
		return false
	}
	q.refilled = refilled
	return true
}

// mayStandBySoon returns wire.Successor.StandBySoon for a client that gets a new successor.
func (u *successors) mayStandBySoon(att *attachment) bool {
	return !att.guest && att.successor != endpoint{} && u.standbyQuota.take(u.w.cfg.Clock.Now())
}

// Spread is the window over which a node's clients spread their reconnects if
// it dies.
type Spread struct{ Members, Listeners time.Duration }

func (s Spread) windowFor(att *attachment) time.Duration {
	if att.listens {
		return s.Listeners
	}
	return s.Members
}

// hasDoubled reports whether a spread has grown to at least twice the announced
// value.
func hasDoubled(now, known time.Duration) bool { return now > known && now >= 2*known }

// hasDoubledOrHalved reports whether a spread has at least doubled or halved.
func hasDoubledOrHalved(now, known time.Duration) bool {
	return hasDoubled(now, known) || hasDoubled(known, now)
}

// invalidateWorkers makes the next call of findSuccessor read the workers again.
func (u *successors) invalidateWorkers() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.known = false
}

// findSuccessor returns the worker that would take over a session if this worker
// died, or nil.
func (u *successors) findSuccessor(session string) *wire.NodeInfo {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.known {
		u.known, u.workers, u.infos = true, nil, nil
		u.w.cfg.View(func(st *store.Reader) { u.workers = migrate.Candidates(st.Workers()) })
		for i, c := range u.workers {
			u.workers[i].Eligible = c.Eligible && c.ID != u.w.cfg.ID // as the director will see it
			u.infos = append(u.infos, NodeInfo(c.Row))
		}
	}
	// A session that is served here has this worker's state version.
	if i, ok := migrate.Successor(session, u.w.cfg.ID, migrate.Suited(u.workers, session, u.w.stateVersion)); ok {
		return u.infos[i]
	}
	return nil
}

func (u *successors) currentSpread() Spread {
	if u.w.cfg.Spread == nil {
		return Spread{}
	}
	return u.w.cfg.Spread()
}

// reviewEvery is how often a node with a nonzero spread checks whether it has
// lost many clients.
const reviewEvery = 2 * time.Second

// announceSpreadIfChanged notifies the clients if differs reports that spread
// is far enough from the announced spread. While the spread is nonzero it
// checks again every reviewEvery, so that a few remaining clients do not keep a
// long window that was meant for many.
func (u *successors) announceSpreadIfChanged(spread Spread, differs func(now, known time.Duration) bool) {
	u.mu.Lock()
	changed := differs(spread.Members, u.announced.Members) || differs(spread.Listeners, u.announced.Listeners)
	if changed {
		u.announced = spread
	}
	if u.announced != (Spread{}) && !u.reviews && !u.w.closed.Load() {
		u.reviews = true
		u.w.cfg.Clock.AfterFunc(reviewEvery, func() {
			u.mu.Lock()
			u.reviews = false
			u.mu.Unlock()
			if !u.w.closed.Load() {
				u.announceSpreadIfChanged(u.currentSpread(), hasDoubledOrHalved)
			}
		})
	}
	u.mu.Unlock()
	if changed && !u.w.closed.Load() {
		u.announceToClients()
	}
}

// recordSuccessorHint returns the successor and the spread for an attachment, and
// records them as sent. s.mu is held.
func (s *session) recordSuccessorHint(att *attachment) (*wire.NodeInfo, uint64) {
	to, spread := s.w.successors.findSuccessor(s.id), s.w.successors.currentSpread()
	att.successor, att.spread = endpointOf(to), spread.windowFor(att)
	// Announce only growth here: the spread may rise and fall with each client, and a
	// timer announces that it has shrunk.
	s.w.successors.announceSpreadIfChanged(spread, hasDoubled)
	return to, uint64(att.spread / time.Microsecond)
}

// announceToClients sends each attached client its successor and spread if
// they have changed, on a goroutine of its own.
func (u *successors) announceToClients() {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.announcing {
		u.again = true
		return
	}
	u.announcing = true
	u.w.spawn(func() {
		for again := true; again; {
			for _, s := range u.w.allSessions() {
				s.announceSuccessor()
			}
			u.mu.Lock()
			again, u.again = u.again && !u.w.closed.Load(), false
			u.announcing = again
			u.mu.Unlock()
		}
	})
}

// allSessions returns the sessions in the worker's table.
func (w *Worker) allSessions() []*session {
	w.mu.RLock()
	defer w.mu.RUnlock()
	all := make([]*session, 0, len(w.sessions))
	for _, s := range w.sessions {
		all = append(all, s)
	}
	return all
}

// endpoint is a node's id and its address for clients.
type endpoint struct {
	node, host string
	port       uint32
}

func endpointOf(n *wire.NodeInfo) endpoint {
	return endpoint{n.GetId(), n.GetHost(), n.GetUserPort()}
}

func (s *session) announceSuccessor() {
	to, spread := s.w.successors.findSuccessor(s.id), s.w.successors.currentSpread()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, q := range s.queues {
		att := q.att
		if s.act == nil || s.act.numbers[att.name] != att.number {
			continue // the client's Attached frame will carry the successor and the spread
		}
		if att.successor == endpointOf(to) && !hasDoubledOrHalved(spread.windowFor(att), att.spread) {
			continue
		}
		isNew := att.successor != endpointOf(to)
		att.successor, att.spread = endpointOf(to), spread.windowFor(att)
		_ = att.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Successor{Successor: &wire.Successor{
			Node: to, SpreadUs: uint64(att.spread / time.Microsecond), StandBySoon: isNew && s.w.successors.mayStandBySoon(att),
		}}})
	}
}
