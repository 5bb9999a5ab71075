package store

import (
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// A task is a timer that the owner sets again for each step. The store enforces two rules (T1,
// T2): only the current attempt reports, and an attempt is replaced only after it has reported its
// end, has timed out, or has lost its runner.

// isDue reports whether the timer's handler may run.
func (s *Store) isDue(t *wire.Timer) bool {
	return t.GetDueUs() <= s.timeUS || t.GetAttempt() != nil && !s.isValidCaller(ownerOf(t.GetAttempt().GetRunner()))
}

// isCurrentAttempt reports whether ref names the running attempt of a task.
func (r *row) isCurrentAttempt(ref *wire.AttemptRef) bool {
	attempt := r.timer(ref.GetTask()).GetAttempt()
	return attempt != nil && attempt.GetToken() == ref.GetToken()
}

// taskRunners returns the runner of each running attempt.
func (r *row) taskRunners() (runners []owner) {
	for _, t := range r.timers {
		if t.GetAttempt() != nil {
			runners = append(runners, ownerOf(t.GetAttempt().GetRunner()))
		}
	}
	return runners
}

// runnerIndex holds, for each incarnation, the sessions whose tasks it runs.
type runnerIndex map[owner]map[string]bool

// update replaces a session's runners.
func (x runnerIndex) update(id string, old, now []owner) {
	if slices.Equal(old, now) {
		return
	}
	for _, o := range old {
		if delete(x[o], id); len(x[o]) == 0 {
			delete(x, o)
		}
	}
	for _, o := range now {
		if x[o] == nil {
			x[o] = map[string]bool{}
		}
		x[o][strings.Clone(id)] = true // id may be part of a packed row
	}
}

// LostTasks returns the sorted ids of an owner's sessions with a task whose runner's incarnation
// has ended.
func (s *Store) LostTasks(o *wire.Owner) (ids []string) {
	for runner, sessions := range s.runners {
		if s.isValidCaller(runner) {
			continue
		}
		for id := range sessions {
			if s.ownsSession(ownerOf(o), id) {
				ids = append(ids, id)
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// IsCurrentAttempt reports whether ref names the running attempt of a session's task.
func (s *Store) IsCurrentAttempt(session string, ref *wire.AttemptRef) bool {
	r := s.row(session)
	return r != nil && r.isCurrentAttempt(ref)
}

// ownsSession reports whether the session exists and belongs to o, without unpacking its row.
func (s *Store) ownsSession(o owner, id string) bool {
	g := s.byOwner[o]
	if g == nil {
		return false
	}
	_, ok := g.ids.Get(id)
	return ok
}
