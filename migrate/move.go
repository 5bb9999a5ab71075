package migrate

import (
	"fmt"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Timeouts of the states that the migration's own deadline does not cover.
const (
	// checkTimeout bounds the check against the local store.
	checkTimeout = time.Second
	// verifyTimeout is how long the director waits for the source's response once it
	// has seen the pivot. The response only adds the pause to the record.
	verifyTimeout = time.Second
	// outcomeRetry is the delay before a failed proposal is retried.
	outcomeRetry = time.Second
	// prepareNum/prepareDen is the fraction of a migration's timeout that may pass
	// before the freeze. The rest is reserved for freeze, transfer and pivot.
	prepareNum, prepareDen = 2, 3
	// WhyBytesMax bounds the reason that an abort writes to the log.
	WhyBytesMax = 256
)

// Plan is the result of a check: source, target and epoch of the move.
type Plan struct {
	Source      *wire.Owner
	Target      *wire.Owner
	SourceEpoch uint64
	Attached    bool
	// Batch lists the sessions of a batch, whose Request names none. The caller may change it until it reports InConfirmed.
	Batch []*wire.PlannedMove
}

// Params holds the parameters of a Move. The caller supplies nonce and token, so that
// Move needs no source of randomness.
type Params struct {
	Request   Request
	Nonce     []byte
	Token     Token
	ClusterID []byte
	// Timeout bounds the migration, counted from BeginMigration. It applies both in log
	// time and on the director's clock.
	Timeout time.Duration
}

// InputKind is the kind of event that an Input reports.
type InputKind uint8

// Each kind but the first and the last reports the result of an Action. The names in the
// comments are the fields of Input that the kind sets; Err is set on failure.
const (
	InStart       InputKind = iota // the first input
	InChecked                      // the request was checked: sets Plan, or Err
	InConfirmed                    // source and target responded: sets TimeUS, or Err with Defer or Blame
	InProposed                     // the pending command has ended: sets Result, or Err
	InPrepared                     // the target has prepared: sets only Err
	InInvited                      // the source has invited its clients to the target: sets Clients, or Err
	InWarm                         // clients have connected to the target: sets Clients, or Err
	InSessionSent                  // the source has frozen and sent the session: sets Sent, or Err
	InObserved                     // the applied state was read: sets Migration, nil if there is no record
	InTime                         // time has passed
)

// Input is an event for Move.Step. Kind determines which fields are set.
type Input struct {
	Kind   InputKind
	Err    error
	Plan   *Plan
	TimeUS uint64 // log time
	// With InConfirmed, Defer is the delay if Err is a deferral, and Blame is the
	// worker that did not respond or was too busy.
	Defer  time.Duration
	Blame  string
	Result *wire.Result
	// With InProposed, Command is the command that Result or Err belongs to.
	Command   *wire.Command
	Clients   [][]byte
	Sent      *wire.SendSessionResp
	Migration *wire.Migration
	// With InObserved, Gone is the reason why the session no longer exists, or OK.
	Gone wire.Code
}

// ActionKind is a kind of Action. The caller reports the result with the input named
// beside each kind.
type ActionKind uint8

const (
	ActCheck       ActionKind = iota // check the request against the store; report InChecked
	ActConfirm                       // request confirmation from source and target; report InConfirmed
	ActPropose                       // propose Action.Command; report InProposed
	ActPrepare                       // make the target prepare for the session; report InPrepared
	ActInvite                        // make the source invite its clients to the target; report InInvited
	ActAwaitWarm                     // wait at the target until the clients have connected; report InWarm
	ActSendSession                   // make the source freeze and transfer the session; report InSessionSent
	ActObserve                       // read the migration from the applied state; report InObserved
	ActFinish                        // the move has ended: cancel its pending calls
)

// ResponseKind returns the kind of input that reports the result of a call to a
// worker.
func ResponseKind(call ActionKind) InputKind {
	switch call {
	case ActPrepare:
		return InPrepared
	case ActInvite:
		return InInvited
	case ActAwaitWarm:
		return InWarm
	}
	return InSessionSent
}

// Action is an operation that the caller of Move.Step must perform. Within is the
// timeout of a call.
type Action struct {
	Kind    ActionKind
	Command *wire.Command
	Within  time.Duration
	Clients [][]byte // the clients to wait for (ActAwaitWarm) or that reached the target (ActSendSession)
}

// stateEntry records when a state was entered, in the caller's elapsed time.
type stateEntry struct {
	State State
	At    time.Duration
}

// Move is the state machine of one move, driven by the director. It does no IO: Step
// receives inputs with the elapsed time and returns actions. At most one call and one
// command are pending at a time. Every non-final state has a deadline, at which the
// move is aborted (before the pivot) or completed (after it) by a commit. If that
// commit fails, the move keeps its state and retries.
//
// Move never infers the outcome from a worker's response or from a timeout. Only the
// log (a command's result, or the applied state) turns a begun migration into a pivoted
// or aborted migration.
type Move struct {
	p             Params
	plan          *Plan
	m             *wire.Migration // nil until BeginMigration is committed
	state         State
	deadline      time.Duration
	totalDeadline time.Duration // deadline of the whole migration

	calling ActionKind // the call in flight
	inCall  bool
	warm    [][]byte

	// inFlight is the last proposed command, until its result arrives. An EndMigration
	// may replace a pending AbortMigration, whose result is then ignored.
	inFlight *wire.Command

	// cause is the reason for aborting. Invariant: once it is set, only an abort is
	// proposed, unless the log shows that the pivot committed first.
	cause     *wire.Error
	pivotSeen bool

	// confirmRetryAt is when to request confirmation again, or 0 if the move is not
	// deferred. deferral and deferredFor are the error and the delay of the last
	// deferral.
	confirmRetryAt time.Duration
	deferral       *wire.Error
	deferredFor    time.Duration

	blame   string // the worker that did not respond or was too busy
	err     *wire.Error
	epoch   uint64
	pauseUS uint64
	parts   Parts
	conns   []*wire.Connection
	history []stateEntry
	out     []Action
}

// NewMove returns a Move in state Idle. The input InStart starts it.
func NewMove(p Params, now time.Duration) *Move {
	return &Move{p: p, deadline: now + checkTimeout, history: []stateEntry{{Idle, now}}}
}

// AdoptMove returns a Move for migration m, which an earlier director left unfinished.
// On InStart it aborts a begun migration or completes a pivoted migration.
func AdoptMove(m *wire.Migration, now time.Duration) *Move {
	h := &Move{
		p: Params{Request: Request{
			Session: m.GetSession(), Target: m.GetTarget().GetWorker(),
			Reason: m.GetReason(), Priority: m.GetPriority(), By: m.GetBy(), Metadata: m.GetMetadata(),
		}, Nonce: m.GetNonce()},
		plan:     &Plan{Source: m.GetSource(), Target: m.GetTarget(), SourceEpoch: m.GetSourceEpoch()},
		m:        m,
		state:    StateOf(m.GetPhase()),
		epoch:    m.GetTargetEpoch(),
		deadline: now + outcomeRetry,
	}
	h.history = []stateEntry{{h.state, now}}
	return h
}

// State returns the current state.
func (h *Move) State() State { return h.state }

// Deadline returns when the next InTime input is due. ok is false in a final state.
func (h *Move) Deadline() (at time.Duration, ok bool) {
	at = h.deadline
	if h.confirmRetryAt != 0 {
		at = min(at, h.confirmRetryAt)
	}
	return at, !h.state.IsTerminal()
}

// Params returns the parameters of the move.
func (h *Move) Params() *Params { return &h.p }

// Plan returns the source, target and epoch, or nil before the check.
func (h *Move) Plan() *Plan { return h.plan }

// Migration returns the last known record of the migration, or nil before
// BeginMigration is committed.
func (h *Move) Migration() *wire.Migration { return h.m }

// Err returns the error of an Aborted or Failed move, and nil otherwise.
func (h *Move) Err() error {
	if h.err == nil {
		return nil
	}
	return h.err
}

// RetryAfter returns the requested delay if the move failed with MOVE_DEFERRED, and 0
// otherwise.
func (h *Move) RetryAfter() time.Duration {
	if h.err == nil || h.err.Code != wire.Code_MOVE_DEFERRED {
		return 0
	}
	return h.deferredFor
}

// PauseDuration returns for how long the session was not served, as reported by the
// source, or 0 while that is unknown.
func (h *Move) PauseDuration() time.Duration { return time.Duration(h.pauseUS) * time.Microsecond }

// BlamedWorker returns the id of the worker that did not respond to a call or was too busy to
// accept the move, or "".
func (h *Move) BlamedWorker() string { return h.blame }

// Step processes one input and returns the actions to take. The returned slice
// is valid until the next Step.
func (h *Move) Step(now time.Duration, in Input) []Action {
	h.out = h.out[:0]
	if h.state.IsTerminal() {
		return nil
	}
	switch in.Kind {
	case InStart:
		h.start(now)
	case InChecked:
		h.handleChecked(now, in)
	case InConfirmed:
		h.handleConfirmed(now, in)
	case InProposed:
		h.handleResult(now, in)
	case InPrepared, InInvited, InWarm, InSessionSent:
		h.handleResponse(now, in)
	case InObserved:
		h.handleObserved(now, in)
	case InTime:
		switch {
		case now >= h.deadline:
			h.handleTimeout(now)
		case h.confirmRetryAt != 0 && now >= h.confirmRetryAt:
			h.retryConfirm(now)
		}
	}
	return h.out
}

// transition applies an event. An invalid transition is a bug in Move, so it panics.
func (h *Move) transition(at time.Duration, on Event) {
	next, err := NextState(h.state, on)
	if err != nil {
		panic(fmt.Sprintf("migrate: %v", err))
	}
	h.state = next
	h.history = append(h.history, stateEntry{next, at})
}

func (h *Move) emitAction(a Action) { h.out = append(h.out, a) }

func (h *Move) emitCall(now time.Duration, a Action) {
	a.Within = h.deadline - now
	h.calling, h.inCall = a.Kind, true
	h.emitAction(a)
}

func (h *Move) emitPropose(c *wire.Command) {
	h.inFlight = c
	h.emitAction(Action{Kind: ActPropose, Command: c})
}

func (h *Move) emitFinish() {
	h.inCall = false
	h.emitAction(Action{Kind: ActFinish})
}
