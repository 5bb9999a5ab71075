package group

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// vacanciesMax bounds the vacancies that a group remembers.
const vacanciesMax = 16

// Vacancy is a time in which this server knew no leader with a majority. Its times are by Config.Clock.Wall.
type Vacancy struct {
	Former string    // the id of the leader before it
	Began  time.Time // at the last sign of that leader
	Ended  time.Time // zero while it lasts
}

// vacancies holds the latest vacancies, oldest first.
type vacancies struct {
	mu     sync.Mutex
	leader string
	list   []Vacancy
}

// Vacancies returns the latest vacancies, oldest first. The time before this process's first leader is none.
func (g *Group) Vacancies() []Vacancy {
	g.vacancies.mu.Lock()
	defer g.vacancies.mu.Unlock()
	return slices.Clone(g.vacancies.list)
}

// recordLeader records a change of the leader, whose id is empty if there is none. It must run within Raft's own call,
// because Raft then replaces the time of its last contact.
func (g *Group) recordLeader(r *raft.Raft, leader string) {
	v, now := &g.vacancies, g.cfg.Clock.Wall()
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.leader != "" {
		contact := r.LastContact()
		if v.leader == g.cfg.ID {
			contact = g.lastContactWithMajority()
		}
		began := now
		if !contact.IsZero() {
			began = now.Add(-time.Since(contact))
		}
		v.list = append(v.list[max(len(v.list)+1-vacanciesMax, 0):], Vacancy{Former: v.leader, Began: began})
	}
	if leader != "" && len(v.list) > 0 {
		v.list[len(v.list)-1].Ended = now
	}
	v.leader = leader
}

// lastContactWithMajority returns when a majority of the voters last responded to this server as their leader, or the
// zero time.
func (g *Group) lastContactWithMajority() time.Time {
	var times []time.Time
	for _, id := range g.latestVoters() {
		if id == g.cfg.ID {
			times = append(times, time.Now())
		} else {
			times = append(times, g.trans.LastResponse(raft.ServerID(id)))
		}
	}
	if len(times) == 0 {
		return time.Time{}
	}
	slices.SortFunc(times, time.Time.Compare)
	return times[(len(times)-1)/2]
}
