package worker

import (
	"fmt"
	"slices"
)

// A session has two states, which change independently: what its actor is doing, and whether it is served. The
// session's mutex guards both.

// actorState says who may act for a session.
type actorState uint8

const (
	actorResting    actorState = iota // nobody: new work starts the actor
	actorWorking                      // one goroutine, which chooses work, runs handlers or handles results
	actorCommitting                   // nobody until the commands in flight have results
	actorRemoved                      // nobody: the session has left the worker's table
	actorStateCount
)

// actorTransitions lists the states that may follow each state. Only a working actor proposes, so at most one
// batch of a session's commands is in flight, and a resting actor has none (H1).
var actorTransitions = [actorStateCount][]actorState{
	actorResting:    {actorWorking, actorRemoved},
	actorWorking:    {actorCommitting, actorResting},
	actorCommitting: {actorWorking},
}

// enter changes the actor's state. It panics if the table lacks the transition.
func (s *session) enter(next actorState) {
	if !slices.Contains(actorTransitions[s.actor], next) {
		panic(fmt.Sprintf("worker: the actor of session %q goes from state %d to %d", s.id, s.actor, next))
	}
	s.actor = next
}

// isBusy reports whether the actor is working or committing.
func (s *session) isBusy() bool { return s.actor == actorWorking || s.actor == actorCommitting }

// serviceState says which work of a session may begin.
//
//	state     entered by                            operations          handlers  queries
//	inactive  newSession, deactivate                run                 refused   activate it
//	serving   rebuildActivation                     run                 run       run
//	stale     a result that the activation missed   wait for the Claim  wait      wait
//	frozen    freezeSession, from any other state   parked or refused   wait      sent again by their callers
//
// A freeze ends in finishMove or abandonMove, which make the session inactive, or in unfreeze.
type serviceState uint8

const (
	serviceInactive serviceState = iota
	serviceServing
	serviceStale
	serviceFrozen
)

// service returns the session's state. It derives from the fields that hold each state's data, so they cannot disagree.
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
