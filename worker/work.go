package worker

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Every handler that can write runs for a request from a source of work: clients, nodes, timers, the inbox, streams,
// joins and leaves, or the upgrade. A source only offers requests and receives their final outcomes. It keeps a request until
// then, and offers the request again whenever it is asked. The actor does the rest, in the same way for all sources
// (see batch.settle). A handler is "out of reach" if it runs in an app, and no app can take it at present.
//
//	event                                       a request with a caller      any other request
//	its Write takes effect                      finishes with the result     finishes with the result
//	the activation was stale, or an earlier     runs again                   runs again
//	request of the batch had no effect
//	the log is overloaded                       finishes with the error      runs again after a pause
//	its handler is out of reach                 see policy                   see policy
//	the log refuses its Write                   see policy                   see policy
//	the node stops, or loses the session        finishes with an error       is left to the next owner

// workSource supplies the actor with one kind of work, such as calls of clients or due alarms. One value serves all
// sessions. Its methods are called for an active session, with the session's mutex held.
type workSource interface {
	// hasWork reports whether a call of offer could add a request or set the actor's timer. It must be quick.
	hasWork(s *session) bool
	// offer adds to the batch the requests that may run now, in the order in which they must run.
	offer(b *batch)
}

// takingTurns returns the sources of work that the actor asks in round-robin order.
func takingTurns() []workSource {
	return []workSource{clientSource{}, timerSource{}, messageSource{}, nodeSource{}, streamSource{}}
}

// work is what differs between kinds of requests: how a request's Write is built, and who gets its outcome. Each source
// of work implements it.
type work interface {
	// run runs the request's handler, usually through invokeHandler, and returns the Write to propose. It sets
	// Write.Origin, by which the store recognizes a repeat. A Write without an origin counts as a hook's. The need for
	// such a Write must follow from the session's state, because the actor may never learn that the Write took effect.
	//
	// A handler.NotRunError means that the handler did not run. Any other error becomes the request's outcome. The
	// session's mutex is not held.
	run(b *batch, r *request) (*wire.Write, error)
	// finish receives a request's final outcome: the result of a Write that took effect, or an error. The session's
	// mutex is held. The activation on which the batch ran may have ended.
	finish(b *batch, r *request, res *wire.Result, err error)
}

// policy says what happens to a request whose run has had no effect: whether it fails or runs again, and after which
// pause.
type policy struct {
	// hasCaller is set if somebody waits for the request, and retries it after an error.
	hasCaller bool
	// comesFirst makes all other work of the session pause too, if the request must be retried because the log is
	// overloaded.
	comesFirst bool
	// reportsNotRun makes the request fail if its handler could not be run (handler.NotRunError). Otherwise the request
	// runs again after a pause, except that a waiting caller is always told when no app is connected.
	reportsNotRun bool
	// noSpaceCodes lists the refusals for lack of space, such as BUDGET_EXCEEDED, after which the request pauses and runs
	// again. It stops waiting for space once spaceWait has passed.
	noSpaceCodes []wire.Code
	spaceWait    time.Duration
	// recordsRefusal applies when the log refuses the request's Write and the request does not wait for space. If it is
	// set, the actor commits a second Write that has no effects and has the refusal as its reply. Then
	// no other copy of the request can take effect later (R2). If it is not set, or if the second Write is refused
	// too, the request fails with the refusal.
	recordsRefusal bool
	// pauseMin and pauseMax bound the exponential backoff between the runs of a request. Each run may cost a log entry.
	pauseMin, pauseMax time.Duration
}

const (
	// workRetry is the first pause before failed work without a caller, such as an alarm, runs again. It is also the
	// longest pause for a request whose app cannot be reached.
	workRetry    = time.Second
	workRetryMax = time.Minute
)

var (
	// workPolicy is the policy for work without a caller. A refusal counts like a failure of its handler; see work_failed.go.
	workPolicy = policy{recordsRefusal: true, pauseMin: workRetry, pauseMax: workRetryMax}
	// joinPolicy is the policy for join hooks, and for other changes to the record of members that a client's calls wait for.
	joinPolicy = policy{comesFirst: true, recordsRefusal: true, pauseMin: workRetry, pauseMax: workRetry}
)
