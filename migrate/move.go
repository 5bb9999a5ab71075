package migrate

import (
	"fmt"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Timeouts of the states that the migration's own deadline does not cover.
const (
	// checkTimeout bounds the first step of a move, in which the director checks the request against its replica.
	checkTimeout = time.Second
	// verifyTimeout bounds the last step of a move, which begins when the log shows the change of owner. The director
	// then still waits for the former owner's response to SendSession. That response only tells how long the session was
	// paused, so the move can complete without it.
	verifyTimeout = time.Second
	// outcomeRetry is the delay before a failed proposal of AbortMigration or EndMigration is retried.
	outcomeRetry = time.Second
	// prepareNum/prepareDen is the fraction of a migration's timeout that may pass
	// before the freeze. The rest is reserved for freeze, transfer and pivot.
	prepareNum, prepareDen = 2, 3
	// WhyBytesMax is the maximum length of the reason that an AbortMigration writes to the log. A longer text is
	// truncated.
	WhyBytesMax = 256
)

// Plan names the source, the target and the session's present epoch for one move. The director looks them up in its
// replica when it checks the request.
type Plan struct {
	Source      *wire.Owner
	Target      *wire.Owner
	SourceEpoch uint64
	// Attached is set if the session had an attached client at the time of the check.
	Attached bool
	// Batch lists the sessions if the move takes several sessions at once; Request.Session is then empty. Batch is nil
	// for the move of one session. The director may change the list until it passes InConfirmed to Move.Step.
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

// The kinds of Input. All but InStart, InTime and InCancel report the result of an Action. Each comment names the fields
// of Input that are set for the kind. If the action has failed, Err is set instead.
const (
	// InStart starts the move. It is the first input of each Move.
	InStart InputKind = iota
	// InChecked reports that the request was checked against the replica. It sets Plan.
	InChecked
	// InConfirmed reports whether source and target agree to the move. It sets TimeUS if they do, and otherwise Err,
	// possibly with Defer and Blame.
	InConfirmed
	// InProposed reports the outcome of a command that the move has proposed. It sets Command and Result.
	InProposed
	// InPrepared reports that the target now expects the session.
	InPrepared
	// InInvited reports that the source has told the session's clients to connect to the target. Clients lists them.
	InInvited
	// InWarm reports that the wait for the clients has ended. Clients lists those that have connected to the target.
	InWarm
	// InSessionSent reports that the source has frozen the session and sent it to the target. It sets Sent.
	InSessionSent
	// InObserved reports the migration's record in the director's replica. It sets Gone and Migration, which is nil if
	// the replica no longer has the record.
	InObserved
	// InTime reports only that time has passed. It is due at the time that Move.Deadline returns.
	InTime
	// InCancel asks the move to give up with the error Err. A move whose transfer has begun ignores it.
	InCancel
)

// Input is an event for Move.Step. Kind determines which fields are set.
type Input struct {
	Kind InputKind
	Err  error
	Plan *Plan
	// TimeUS is set with InConfirmed. It is the present log time in microseconds, from which the migration's deadline
	// is counted.
	TimeUS uint64
	// Defer is set with InConfirmed if source, target or application has asked to postpone the move. It is the delay
	// before they may be asked again.
	Defer time.Duration
	// Blame is set with InConfirmed if the move was not confirmed because a worker did not respond or was too busy. It
	// is that worker's id.
	Blame  string
	Result *wire.Result
	// With InProposed, Command is the command that Result or Err belongs to.
	Command   *wire.Command
	Clients   [][]byte
	Sent      *wire.SendSessionResp
	Migration *wire.Migration
	// Gone is set with InObserved if the session no longer exists, and says why, such as SESSION_CLOSED. Otherwise it
	// is OK.
	Gone wire.Code
}

// ActionKind says what an Action asks the director to do. The director passes the result to Move.Step, in an Input of
// the kind that the comment of each ActionKind names.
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

// ResponseKind returns the kind of Input that reports a worker's response. The argument is the action that has sent the
// request: ActPrepare, ActInvite, ActAwaitWarm or ActSendSession.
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

// Action is an operation that the caller of Move.Step must perform. Command is set for ActPropose. Within is the
// timeout of an action that sends a request to a worker.
type Action struct {
	Kind    ActionKind
	Command *wire.Command
	Within  time.Duration
	// Clients holds ids of client instances: for ActAwaitWarm the clients to wait for, and for ActSendSession the
	// clients that have connected to the target.
	Clients [][]byte
}

// stateEntry records that a move entered a state, and when, on the monotonic clock whose readings Move.Step gets.
type stateEntry struct {
	State State
	At    time.Duration
}

// Move is the state machine with which the director takes a session from one worker, the source, to another, the
// target. It does no IO and has no lock: the director calls Step from its loop, and performs the returned actions. At
// most one request to a worker and one command are pending at a time.
//
// The session must never be served by two workers, its clients should stay connected and pause only briefly, and its
// live state, which is not in the log, must come along. Source, target or director may crash at any point. So the owner
// changes in a single commit, the pivot, and all slow work is done before the source stops serving. The steps are named
// by their State:
//
//  1. Initiating. The director looks up the owner and the epoch in its replica, and resolves the target. The store
//     checks them again in steps 3 and 6, because the replica may be stale.
//
//  2. WaitingConfirmation. Source, target and application may reject or postpone the move. Nothing is committed yet, so
//     a refusal needs no cleanup.
//
//  3. Preparing. The director commits BeginMigration, with both incarnations, the epoch, a deadline and the hash of a
//     token. Without this record, an abort would have nothing to cancel, and the next leader could not find the move.
//     The director tells the target to expect the session, and the source sends its clients the token and the target's
//     address. They connect to the target while the source still serves; otherwise their handshakes would be part of
//     the pause. One connected client suffices, so that a slow client cannot hold up the others.
//
//  4. CapturingState. The source waits until its replica has the migration, in which it can later see the outcome. It
//     freezes the session under the session's mutex: it starts no handler and answers no query, and clients send their
//     requests to the target, which queues them. Without the freeze, the source would answer queries with stale state
//     after the pivot, because its lease covers the worker and does not end when one session leaves. The source then
//     waits for running handlers and for commands in flight (H1), whose effects the snapshot would otherwise lack.
//
//  5. TransferringState. The source sends the target an encrypted snapshot. It has the live state, and the log position
//     of the session's last change. The durable state does not travel, because the target has a replica.
//
//  6. Pivoting. The target commits CommitPivot, which makes it the owner in a new epoch and attaches the connected
//     clients. The store refuses the pivot if the migration is aborted or late, or if the session has changed since the
//     snapshot, whose live state would then not match the durable state (H2). The target proposes the pivot because it
//     needs the result: it activates the session from it, runs the queued requests, and responds to the source, which
//     drops the session. The pause ends here.
//
//  7. Verifying and Completing. The director sees the pivot in its replica, and commits EndMigration with the length of
//     the pause. Clients do not wait for that, but without it the record would stay open and never be deleted.
//
// Steps 4 to 6 are one request from the director to the source, and go on if the director is lost. Move therefore
// learns of the states of steps 5 and 6 only afterwards. The workers' parts are in worker/internal/move,
// and the rules of the commits in store/migration.go.
//
// After a failure or a timeout between BeginMigration and the pivot, the director or the source proposes
// AbortMigration. Whichever of abort and pivot comes first in the log wins, and the store refuses the other. A new
// director proposes an abort for each migration that it finds before its pivot, and EndMigration for each that has
// pivoted (H7; see AdoptMove). Move retries a failed proposal of either command, and takes the outcome only from the
// log.
//
// A simpler design would let the source resume when the target does not respond in time. But the target may have
// committed the pivot, and only its response was lost; both workers would then answer queries. So a frozen source
// resumes only after the log has confirmed the abort (H3). A still simpler design would treat a move as a crash: stop
// the source, assign the session, and let the clients reconnect. That is safe, but it loses the live state, and the
// pause then includes the time that clients need to find the new owner and connect to it.
type Move struct {
	p        Params
	plan     *Plan
	m        *wire.Migration // nil until BeginMigration is committed
	state    State
	deadline time.Duration
	// totalDeadline is the time by which the pivot must be committed, whereas deadline ends the present state. Both are
	// times on the director's monotonic clock.
	totalDeadline time.Duration

	// calling is the kind of the last request that the move has sent to a worker. inCall is set while the move waits
	// for the response.
	calling ActionKind
	inCall  bool
	// warm holds the ids of the client instances that the source has invited to the target, and later of those that
	// have connected to the target.
	warm [][]byte

	// inFlight is the last proposed command, until its result arrives. An EndMigration
	// may replace a pending AbortMigration, whose result is then ignored.
	inFlight *wire.Command

	// cause is the reason why the move is being aborted, or nil. Once cause is set, the move proposes nothing but
	// AbortMigration, unless the log shows that the pivot was committed first.
	cause *wire.Error
	// pivotSeen is set if the log has shown the pivot while the source's response to ActSendSession was still pending.
	pivotSeen bool

	// confirmRetryAt is when to ask source and target again after one of them has postponed the move, or 0 if the move
	// is not postponed. deferral and deferredFor are the error and the delay with which the move was last postponed.
	confirmRetryAt time.Duration
	deferral       *wire.Error
	deferredFor    time.Duration

	// blame is the id of the worker that did not respond or was too busy for the move, or "".
	blame   string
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

// Step processes one input and returns the actions that the caller must take. now is the present time on the caller's
// monotonic clock. The returned slice is valid until the next call of Step.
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
	case InCancel:
		h.handleCancel(now, wire.AsError(in.Err))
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

// transition changes the move's state as the table of State prescribes for an event, and records the time of the
// change. An invalid transition is a bug in Move, so transition panics.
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
