package worker

import "sync"

// Served records that this node has served a session in one epoch. First and Last are the log positions of the first
// and the last command or confirmed read of that time. Active is set if the node still serves the session. Checkers
// verify that the intervals of different epochs do not overlap (P1).
type Served struct {
	Session     string
	Epoch       uint64
	Incarnation uint64
	First, Last uint64
	Active      bool
}

// servedMax is how many ended periods of ownership a node remembers for OwnershipIntervals.
const servedMax = 1 << 16

type servedRing struct {
	mu   sync.Mutex
	ring []Served
	next int
}

func (r *servedRing) add(s Served) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.ring) < servedMax {
		r.ring = append(r.ring, s)
		return
	}
	r.ring[r.next] = s
	r.next = (r.next + 1) % servedMax
}

func (r *servedRing) list() []Served {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]Served(nil), r.ring...)
}

// OwnershipIntervals returns which sessions this node has served, in which epochs and over which range of the log. The
// intervals that have ended come first, and only the latest servedMax of those are kept.
func (w *Worker) OwnershipIntervals() []Served {
	out := w.served.list()
	for _, s := range w.allSessions() {
		s.mu.Lock()
		if s.act != nil {
			sv := s.act.servedInterval(s.id)
			sv.Active = s.freeze == nil
			out = append(out, sv)
		}
		s.mu.Unlock()
	}
	return out
}

func (a *activation) servedInterval(id string) Served {
	return Served{Session: id, Epoch: a.epoch, Incarnation: a.owner.GetIncarnation(), First: a.first, Last: a.last}
}
