package worker

import (
	"fmt"
	"slices"
)

// A session has two states, which change independently: what its actor is doing, and whether it is served. The
// session's mutex guards both.

// actorState says what a session's actor is doing. Only in the state actorWorking may the session's work be started or
// its commands be proposed.
type actorState uint8

const (
	actorResting    actorState = iota // no goroutine runs, and nothing is in flight; new work starts the actor
	actorWorking                      // one goroutine chooses work, runs handlers or handles results
	actorCommitting                   // no goroutine runs until the commands in flight have results
	actorRemoved                      // the session has left the worker's table, and takes no more work
	actorStateCount
)

// actorTransitions lists the states that may follow each state. Only a working actor proposes, so at most one
// batch of a session's commands is in flight, and a resting actor has none (H1).
var actorTransitions = [actorStateCount][]actorState{
	actorResting:    {actorWorking, actorRemoved},
	actorWorking:    {actorCommitting, actorResting},
	actorCommitting: {actorWorking},
}

// enter changes the actor's state. It panics if actorTransitions does not allow the change. s.mu is held.
func (s *session) enter(next actorState) {
	if !slices.Contains(actorTransitions[s.actor], next) {
		panic(fmt.Sprintf("worker: the actor of session %q goes from state %d to %d", s.id, s.actor, next))
	}
	s.actor = next
}

// isBusy reports whether the actor is working or committing.
func (s *session) isBusy() bool { return s.actor == actorWorking || s.actor == actorCommitting }

// serviceState says which work of a session may begin. A session is inactive without an activation, stale while its
// activation may lack a committed change, and frozen during a move. "Operations" are control operations such as Attach.
//
//	state     entered by                            operations          handlers  queries
//	inactive  newSession, deactivate                run                 refused   activate it
//	serving   rebuildActivation                     run                 run       run
//	stale     a result that the activation missed   wait for the Claim  wait      wait
//	frozen    actors.Freeze, from any other state   parked or refused   wait      sent again by their callers
//
// A freeze ends in HandOver or Abandon, which make the session inactive, or in Resume (move_freeze.go).
type serviceState uint8

const (
	serviceInactive serviceState = iota
	serviceServing
	serviceStale
	serviceFrozen
)

// service returns whether the session is inactive, serving, stale or frozen. The state is computed from the fields act,
// stale and freeze instead of being stored, so it cannot disagree with them. s.mu is held.
func (s *session) service() serviceState {
	switch {
	case s.freeze != nil:
		return serviceFrozen
	case s.act == nil:
		return serviceInactive
	case s.stale:
		return serviceStale
	}
	return serviceServing
}
