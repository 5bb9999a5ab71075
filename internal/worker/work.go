package worker

import (
	"math"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Everything that runs a handler with a transaction is a request from a source. A source only offers requests and
// receives their final outcomes. It keeps a request until then, and offers it again whenever it is asked. All else is the
// actor's task, and the same for all sources; see settle:
//
//	event                                       a request with a caller      any other request
//	its Write takes effect                      finishes with the result     finishes with the result
//	the activation was stale, or an earlier     runs again                   runs again
//	request of the batch had no effect
//	the log is overloaded                       finishes with the error      runs again after a pause
//	its handler is out of reach                 see policy                   see policy
//	the log refuses its Write                   see policy                   see policy
//	the node stops, or loses the session        finishes with an error       is left to the next owner

// workSource is one kind of work of all sessions. The session is active, and its mutex is held.
type workSource interface {
	// hasWork reports whether offer might add a request, or set the session's wake-up. It must be quick.
	hasWork(s *session) bool
	// offer adds the requests that may run now to b, in their order.
	offer(b *batch)
}

// takingTurns returns the sources that have equal priority.
func takingTurns() []workSource {
	return []workSource{clientSource{}, timerSource{}, messageSource{}, nodeSource{}}
}

// work is the part of a request that its source implements.
type work interface {
	// run returns the request's Write, usually from invokeHandler, with its origin. Without an origin the Write is a hook's,
	// whose work must derive from the session's state: the actor may not learn that such a Write took effect.
	// The session's mutex is not held. An error of its own is the request's outcome.
	run(b *batch, r *request) (*wire.Write, error)
	// finish receives the final outcome: the result of a Write that took effect, or an error. The session's mutex is
	// held, and the batch's activation may have ended.
	finish(b *batch, r *request, res *wire.Result, err error)
}

// policy holds the choices of a source about its requests that have had no effect.
type policy struct {
	// hasCaller is set if somebody waits for the request, and retries it after an error.
	hasCaller bool
	// comesFirst is set if the session's other work must wait while the log cannot take the request.
	comesFirst bool
	// reportsNotRun makes a handler.NotRunError the outcome. Otherwise the request runs again after a pause, unless
	// it has a caller and no app.
	reportsNotRun bool
	// A request that the log refuses with one of roomCodes runs again after a pause, for at most roomWait.
	roomCodes []wire.Code
	roomWait  time.Duration
	// recordsRefusal makes any other refusal the request's reply, which the next Write commits in place of the handler's
	// effects. So the work ends, and no other copy of it can take effect (R2). Otherwise, or if that Write is
	// refused too, the refusal is the outcome.
	recordsRefusal bool
	// The pauses of a lane double from pauseMin to pauseMax: each run may cost an entry of the log.
	pauseMin, pauseMax time.Duration
}

const (
	// workRetry is the first pause of work without a caller, and the longest pause for a handler that is out of reach.
	workRetry    = time.Second
	workRetryMax = time.Minute
	// hookRoomWait is how long a hook waits for room. It is bounded, because the hooks of two sessions could wait for each other's inbox.
	hookRoomWait = 30 * time.Second
)

var (
	// messagePolicy returns a message that its receiver has no room for. It waits if the cluster has none, because the
	// sender could not store the returned message either.
	messagePolicy = policy{
		roomCodes: []wire.Code{wire.Code_BUDGET_EXCEEDED}, roomWait: math.MaxInt64,
		recordsRefusal: true, pauseMin: workRetry, pauseMax: workRetryMax,
	}
	// joinPolicy does not wait for room, because the member's calls wait for it.
	joinPolicy = policy{comesFirst: true, recordsRefusal: true, pauseMin: workRetry, pauseMax: workRetry}
	// hookPolicy is for a hook that has nowhere to report a refusal.
	hookPolicy = policy{
		roomCodes: []wire.Code{wire.Code_BUDGET_EXCEEDED, wire.Code_QUOTA_EXCEEDED, wire.Code_INBOX_FULL}, roomWait: hookRoomWait,
		recordsRefusal: true, pauseMin: workRetry, pauseMax: 5 * workRetry,
	}
)
