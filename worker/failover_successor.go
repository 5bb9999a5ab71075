package worker

import (
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/ingress"
)

// successors computes and sends the hints that clients get in advance for a crash of this node: which worker will take
// over their session, and over which period to spread their reconnects. They are only hints, because the director
// applies the same rule to the workers that it then knows to be alive.
type successors struct {
	w *Worker

	mu         sync.Mutex
	known      bool // the cached fields workers and infos are up to date
	workers    []migrate.Candidate
	infos      []*wire.NodeInfo
	announced  Spread // the periods for reconnects that were last sent to all clients
	reviews    bool   // a timer is set to check whether those periods have shrunk
	announcing bool   // a goroutine is sending the hints to all clients
	again      bool   // the hints changed meanwhile, so the goroutine must send them again

	standbyQuota standbyQuota
}

// soonStandbysPerSecond is how many clients a second may connect to their session's successor at once after they are
// told of it. Further clients connect after a delay. It is also the size of the allowed burst.
const soonStandbysPerSecond = 128

// standbyQuota is a token bucket that limits how many clients are told to connect to a new successor without delay. A
// client needs that idle stream to notice a crash quickly. But after a large failover or drain, thousands of new
// streams at once would delay the calls that the same nodes serve.
type standbyQuota struct {
	mu       sync.Mutex
	refilled time.Duration // when the whole quota is available again
}

// take takes a token, and reports whether there was one. If so, one more client may connect to its successor without
// delay.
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

// mayStandBySoon reports whether a client that is told of a new successor may connect to it without delay, and counts
// the client against the rate limit for that. Guests, such as web pages, never may.
func (u *successors) mayStandBySoon(att *attachment) bool {
	return !att.guest && att.successor != endpoint{} && u.standbyQuota.take(u.w.cfg.Clock.Now())
}

// Spread holds the periods over which a node's clients spread their reconnects if the node dies: one for the clients
// that may write, and one for read-only listeners.
type Spread struct{ Members, Listeners time.Duration }

func (s Spread) windowFor(att *attachment) time.Duration {
	if att.listens {
		return s.Listeners
	}
	return s.Members
}

// hasDoubled reports whether the first duration has grown to at least twice the second.
func hasDoubled(now, known time.Duration) bool { return now > known && now >= 2*known }

// hasDoubledOrHalved reports whether two durations differ by a factor of two or more.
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
		u.w.cfg.View(func(st *state.Reader) { u.workers = migrate.Candidates(st.Workers()) })
		for i, c := range u.workers {
			u.workers[i].Eligible = c.Eligible && c.ID != u.w.cfg.ID // as the director will see it
			u.infos = append(u.infos, ingress.NodeInfo(c.Row))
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

// reviewEvery is how often a node that has told its clients to spread their reconnects checks whether that period
// should change, because the number of clients has.
const reviewEvery = 2 * time.Second

// announceSpreadIfChanged sends all clients new periods for spreading their reconnects, if the callback finds that
// these differ enough from the periods that were last sent. While those are not zero, it repeats the check every
// reviewEvery, so that a few remaining clients do not keep a long period that was meant for many.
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

// recordSuccessorHint returns the hints that a client gets for a crash of this node: the session's successor, and the
// period in microseconds over which to spread reconnects. It records in the attachment that they were sent. s.mu is
// held.
func (s *session) recordSuccessorHint(att *attachment) (*wire.NodeInfo, uint64) {
	to, spread := s.w.successors.findSuccessor(s.id), s.w.successors.currentSpread()
	att.successor, att.spread = endpointOf(to), spread.windowFor(att)
	// Announce only growth here: the spread may rise and fall with each client, and a
	// timer announces that it has shrunk.
	s.w.successors.announceSpreadIfChanged(spread, hasDoubled)
	return to, microseconds(att.spread)
}

// announceToClients starts a goroutine that sends each attached client its session's successor and the period for
// reconnects, if they have changed.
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
			Node: to, SpreadUs: microseconds(att.spread), StandBySoon: isNew && s.w.successors.mayStandBySoon(att),
		}}})
	}
}
