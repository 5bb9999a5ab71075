package director

import (
	"fmt"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

// placer places a batch of sessions using one view of the workers. It updates the loads
// after each placement, so that the batch does not pile up on the worker that was
// emptiest at the start.
type placer struct {
	workers   []migrate.Candidate
	index     map[string]int
	active    int
	policy    wire.Placement
	eligible  int
	ownerless int // sessions without a valid owner that are still to be placed
	sessions  int // that are awake
}

// newPlacer returns a placer for the workers in s. A worker is eligible if it is
// active, gossip does not report it dead, and avoid does not exclude it.
func newPlacer(s *state.Reader, alive func(string) (bool, bool), avoid func(id string) bool) *placer {
	counts := s.Counts()
	p := &placer{
		workers:   migrate.Candidates(s.Workers()),
		index:     map[string]int{},
		ownerless: counts.Ownerless,
		sessions:  counts.Sessions - counts.Asleep,
	}
	for i := range p.workers {
		w := &p.workers[i]
		p.index[w.ID], w.Load = i, counts.Owned[w.ID]
		if !w.Eligible {
			continue
		}
		p.active++
		if up, known := alive(w.ID); known && !up || avoid != nil && avoid(w.ID) {
			w.Eligible = false
		} else {
			p.eligible++
		}
	}
	return p
}

// newAssigner is newPlacer for sessions without a valid owner. If no worker is active,
// it falls back to live workers whose drain has finished, and then to workers that are
// still draining. Workers that are shutting down are never eligible.
func newAssigner(s *state.Reader, alive func(string) (bool, bool), policy wire.Placement) *placer {
	p := newPlacer(s, alive, nil)
	p.policy = policy
	if p.active > 0 {
		return p
	}
	jobs := s.OpenJobs()
	var drained, drains []int
	for i, w := range s.Workers() {
		if w.GetState() != wire.WorkerState_WORKER_STATE_DRAINING || w.GetUntilRegister() {
			continue
		}
		if up, _ := alive(w.GetId()); !up {
			continue
		}
		if slices.ContainsFunc(jobs, func(j *wire.Job) bool { return j.GetId() == w.GetJob() }) {
			drains = append(drains, i)
		} else {
			drained = append(drained, i)
		}
	}
	if len(drained) == 0 {
		drained = drains
	}
	for _, i := range drained {
		p.workers[i].Eligible = true
	}
	p.eligible = len(drained)
	return p
}

// chooseNextOwner chooses the next owner of an ownerless session, or returns nil if no worker
// is eligible. A session that had a client goes to its successor, where the client may
// be waiting, unless the successor is full. Other sessions are placed by the policy,
// possibly on the old owner's new incarnation.
func (p *placer) chooseNextOwner(sum *state.Summary) *wire.Owner {
	from := sum.Owner.GetWorker()
	p.addLoad(from, -1)
	i, ok, suited := -1, false, p.suitedFor(sum)
	if sum.Attached > 0 {
		i, ok = migrate.Successor(sum.ID, from, suited)
		ok = ok && p.workers[i].Load < p.loadBound(i, suited)
	}
	if !ok {
		i, ok = PlaceBy(p.policy, sum.ID, suited, migrate.PlacementFactor)
	}
	if !ok {
		p.addLoad(from, 1)
		return nil
	}
	p.workers[i].Load++
	if !sum.Asleep {
		p.ownerless--
	}
	return p.workers[i].Owner()
}

// suitedFor returns the workers, of which only those that can serve the session are eligible.
func (p *placer) suitedFor(sum *state.Summary) []migrate.Candidate {
	return migrate.Suited(p.workers, sum.ID, sum.StateVersion)
}

// errNoApp returns the error for a move that would take a session away from its apps.
func errNoApp(session, target string) *wire.Error {
	return wire.Errorf(
		wire.Code_NO_APP,
		"no app for session %q is connected to %s: let the app reach the web ports of all nodes",
		session,
		target,
	)
}

// errStateTooNew returns the error for a session that no active worker can read.
func errStateTooNew(sum *state.Summary) *wire.Error {
	return wire.Errorf(
		wire.Code_STATE_TOO_NEW,
		"session %q has state version %d, and no node that takes sessions can read that: start a build with this version",
		sum.ID,
		sum.StateVersion,
	)
}

// loadBound returns the load bound of worker i among workers, counting the ownerless sessions in the
// total.
func (p *placer) loadBound(i int, workers []migrate.Candidate) int {
	total, capacity := p.ownerless, 0.0
	for j := range workers {
		if w := &workers[j]; w.Eligible {
			total += w.Load
			capacity += w.Weight()
		}
	}
	return p.workers[i].LoadBound(total, capacity, migrate.PlacementFactor)
}

// placeElsewhere chooses a worker other than from, or returns nil if none is eligible and can serve
// the session. A session stays with the last app for it, unless that worker is about to stop.
func (p *placer) placeElsewhere(sum *state.Summary, from string) *wire.Owner {
	if i, ok := p.index[from]; ok {
		was := p.workers[i].Eligible
		p.workers[i].Eligible = false
		defer func() { p.workers[i].Eligible = was }()
	}
	i, ok := PlaceBy(p.policy, sum.ID, p.suitedFor(sum), migrate.PlacementFactor)
	if !ok || p.holdsApp(from, sum.ID) && !p.workers[i].Row.HasApp(sum.ID) {
		return nil
	}
	p.workers[i].Load++
	p.addLoad(from, -1)
	return p.workers[i].Owner()
}

// holdsApp reports whether a worker has an app for a session, and is not shutting down.
func (p *placer) holdsApp(worker, session string) bool {
	i, ok := p.index[worker]
	return ok && p.workers[i].Row.HasApp(session) && !p.workers[i].Row.GetUntilRegister()
}

// explainStay returns why placeElsewhere has found no worker for a session.
func (p *placer) explainStay(sum *state.Summary, from string) *wire.Error {
	isOther := func(c migrate.Candidate) bool { return c.Eligible && c.ID != from }
	switch {
	case !slices.ContainsFunc(p.workers, isOther):
		return wire.Errorf(wire.Code_NO_TARGET, "no other worker is active and alive; start one, or end a drain")
	case p.holdsApp(from, sum.ID) && !slices.ContainsFunc(p.workers, func(c migrate.Candidate) bool { return isOther(c) && c.Row.HasApp(sum.ID) }):
		return errNoApp(sum.ID, "another node")
	}
	return errStateTooNew(sum)
}

// avoidIfPossible makes the worker with an id or a name ineligible, unless no other is eligible.
func (p *placer) avoidIfPossible(s *state.Reader, worker string) {
	for i, w := range s.Workers() {
		if worker != "" && (w.GetId() == worker || w.GetName() == worker) && p.workers[i].Eligible && p.eligible > 1 {
			p.workers[i].Eligible = false
			p.eligible--
		}
	}
}

// isEligible reports whether a worker may be given sessions.
func (p *placer) isEligible(id string) bool {
	i, ok := p.index[id]
	return ok && p.workers[i].Eligible
}

func (p *placer) addLoad(id string, n int) {
	if i, ok := p.index[id]; ok {
		p.workers[i].Load = max(p.workers[i].Load+n, 0)
	}
}

// checkAnyEligible returns NO_TARGET if no worker is eligible, and nil otherwise.
func (p *placer) checkAnyEligible() error {
	switch {
	case p.eligible > 0:
		return nil
	case p.active > 0:
		return wire.Errorf(wire.Code_NO_TARGET, "no active worker seems alive; wait, or start one")
	}
	return wire.Errorf(wire.Code_NO_TARGET, "no worker is active; start one, or end a drain")
}

// assignCommand returns the command that gives the session of sum to worker to.
func (p *placer) assignCommand(s *state.Reader, sum *state.Summary, to *wire.Owner, by string) *wire.Command {
	reason, ended := ownerlessReason(s, sum.Owner)
	return &wire.Command{Kind: &wire.Command_Assign{Assign: &wire.Assign{
		Session: sum.ID, Replaces: sum.Epoch, Owner: to, Reason: reason, ProcessEnded: ended, By: by,
		ReturnUs: uint64(migrate.ReconnectTime(p.sessions, p.workers).Microseconds()),
	}}}
}

// ownerlessReason returns the reason for a reassignment, for the session's history, and
// whether the process of its owner o is known to have ended.
func ownerlessReason(s *state.Reader, o *wire.Owner) (reason string, ended bool) {
	w := s.Worker(o.GetWorker())
	switch {
	case o.GetWorker() == "":
		return state.ReasonWoken, false
	case w == nil:
		return "owner unknown", false
	case w.GetIncarnation() != o.GetIncarnation():
		return "owner restarted: " + reasonProcessEnded, true // a fenced worker loses its sessions before it registers again
	case w.GetReason() != "":
		return wire.Clip(fmt.Sprintf("owner fenced: %s", w.GetReason()), migrate.WhyBytesMax), w.GetProcessEnded()
	}
	return "owner fenced", w.GetProcessEnded()
}
