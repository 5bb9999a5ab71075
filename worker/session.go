package worker

import (
	"container/list"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/ingress"
	"github.com/baton-cluster/baton/worker/internal/push"
	"github.com/baton-cluster/baton/worker/internal/streams"
	"github.com/baton-cluster/baton/worker/room"
)

// session is the actor of one session on this worker. It holds the session's queued work and its activation.
//
// # The problem
//
// Work for a session arrives on many goroutines: the streams of clients, calls from other nodes, timers, and events of
// the replica. The session's handlers must run one after another, each on the changes of the one before. But those
// changes count only once the log has accepted them, which takes a commit, and the log may refuse them. Meanwhile
// queries must be answered, and a move must be able to find a moment at which nothing is under way.
//
// # The steps
//
// The field actor says who may act for the session (state.go). The mutex mu is held only briefly: never while a handler
// runs, and never during a wait for the log.
//
//  1. Queue (any goroutine, under mu). The work joins its queue, and wakeActor starts runActor, but only if the actor
//     is resting. Without that check, two goroutines would run handlers on the same state.
//  2. Choose (runActor, under mu). If the session is frozen for a move, the actor rests and tells the move so. If the
//     activation is stale, step 6 follows. Otherwise control operations such as Attach come first, and then a batch of
//     up to 32 requests from one source of work. The sources take turns, or busy clients would starve the alarms. Each
//     request stays in its queue until its outcome is final, so nothing has to be put back if it must run again.
//  3. Run (runActor, without mu). The handlers run in order, and write to an overlay over the activation. If they
//     changed the activation itself, a query could return a write that the log then refuses. If mu were held, one slow
//     handler would block the session's queries, and Worker.Observe with the events of all other sessions.
//  4. Propose (runActor, under mu). Each Write names the state that its handler saw, and the store refuses it on any
//     other state. Otherwise a Write could take effect although it had read the changes of a refused Write. The actor
//     is now committing, and its goroutine ends; new work only queues. So at most one batch is in flight, and a resting
//     actor has none. A move relies on that (H1): otherwise it could carry live state that reflects a handler whose
//     Write has no result yet.
//  5. Settle (under mu, on Worker.replies for a batch; not in the log's callback, which must not block). Each result
//     is applied to the activation before its reply is sent. Otherwise a client could get the reply, and then query a
//     state that lacks its write. A request that ran behind a refused request runs again.
//  6. Rebuild, if necessary. Each result names the session's previous change. If the activation lacks that change, or
//     the result only says that an earlier copy of the command took effect, the activation is stale. Handlers, queries
//     and replies to clients then wait until a Claim command has returned the session's state. Otherwise queries would
//     miss a committed write, and the store would refuse every further Write.
//  7. Go on with step 2, or rest. A resting session without activation and work leaves the worker's table, and is
//     marked as removed. Without the mark, a goroutine that had just looked the session up would queue work on the
//     removed object, and the id could get two actors; see Worker.withSession.
//
// The activation can end during steps 3 to 5, for example in a fence. So the actor compares s.act with the batch's
// activation whenever it has locked mu again. Queries bypass the actor: they take an immutable version of the activation
// under mu, and run beside it (read.go). If a handler is slow, the Writes before it commit early (early_commit.go).
//
// # Simpler designs
//
// A simpler design would hold a mutex from the start of a handler until its Write is committed. But each call would then
// cost a commit of its own, and queries and fences would wait behind handlers and elections.
//
// A permanent goroutine that reads a channel would need no mutex. But each idle session would cost a stack, and queries
// would wait in the channel behind slow handlers.
//
// Proposing the next batch before the last one has results would hide the time of a commit. But a refusal would then
// have to undo several batches, and "nothing is in flight" would no longer be one state of the actor. A node would gain
// little, because the batches of all its sessions share log entries already.
type session struct {
	w  *Worker
	id string

	// mu guards all fields below, and the activation. See "Order of locks" in internal/DESIGN.md.
	mu    sync.Mutex
	actor actorState
	// act is the session's activation, or nil if the session is not active here. Together with stale and freeze it
	// determines the serviceState.
	act *activation
	// stale is set when the activation may lack a committed change. The actor then rebuilds the activation from the log
	// with a Claim command, before it runs a handler or replies to a client.
	stale bool
	held  []held // replies to clients that wait until the stale activation has been rebuilt
	ops   []op   // queued control operations, oldest first
	// queues holds the unanswered requests of each connected client, by attachment.name. order lists the same queues,
	// in the order in which the method clients yields them.
	queues map[string]*queue
	order  list.List
	freeze *freeze // nil unless the session is stopped for a move
	// running is the batch whose handlers are running, or nil.
	running *batch
	visible visibleCommit
	// jointAckQueued is set while ops holds an operation that commits the acknowledgements of all clients together.
	jointAckQueued bool
	// writesAnswered counts the clients' answered calls. It is the clock by which clients take turns; see queue.turn.
	writesAnswered uint64
	// callerTurns holds, for each user or anonymous address, the value of writesAnswered after its last call. The user
	// who has waited longest is served first. The map is kept only while several clients are attached.
	callerTurns map[wire.CallerKey]uint64
	turn        int // the index in Worker.sources of the source that was asked last
	upgrade     upgrade
	retries     map[lane]*retry
	triesEarly  bool                  // the failed alarms are tried now, because an app has connected; see alarm_order.go
	sweeps      map[string]alarmSweep // by the alarms' name
	overQuota   overQuota
	wakeup      wakeup
	calls       []*callList // queued calls from other nodes and from this one, oldest first
	inbox       inbox
	review      accessReview
	guard       *crashGuard // nil unless the last two owners have crashed; see guardFor
	streams     streams.Table
	followed    *followedQueries // nil unless a client follows a query
	room        *room.Room       // carries signals and presence; nil until a client needs it
	// activeUntil is the time on the worker's clock until which the session stays active even without clients.
	activeUntil time.Duration
	memory      footprint
}

// held is a response to a client that is held back while the activation is stale, that is, while the activation may
// lack a committed change.
type held struct {
	att   *attachment
	frame *wire.ServerFrame
}

// op is a control operation that a session's actor runs between batches of handlers, such as an attach or a detach. The
// callback build returns the commands to propose, or none if nothing is left to do. If there were commands, the
// callback done gets their results. Both run under the session's mutex.
type op struct {
	build func(*session) []*wire.Command
	// local, if set, is called with the operation's only command before that is proposed. If local returns a result,
	// the actor proposes nothing, and continues as if the log had returned that result.
	local func(*session, *wire.Command) *wire.Result
	// before, if set, is called with the results ahead of done, and without the session's mutex. The actor waits for
	// it. It runs the application's hooks that must finish before the session is served, such as Resume.
	before func(*session, []*wire.Result)
	done   func(*session, []*wire.Result, error)
	// park keeps the operation queued while the session is frozen for a move. Without park, a freeze drops the
	// operation and calls refuse.
	park bool
	// retry makes the actor propose the commands again for as long as the log answers OVERLOADED.
	retry bool
	// refuse, if set, is called under the session's mutex if a freeze drops the operation.
	refuse func()
	// att is the attachment on whose behalf the operation is queued, or nil. An attach that times out removes its
	// operations by this field.
	att *attachment
}

// attachment is a client instance's stream to this session. Its session's mutex
// guards the mutable fields.
type attachment struct {
	link   ingress.Link
	client []byte // the id of the client instance
	// name is the attachment's key in session.queues. It is the instance id, to which a listener's user name is
	// appended, so that a listener cannot take the place of another client.
	name           string
	epoch          uint64 // the epoch in which the attachment got its number
	number         uint64 // the attachment's number in the log; 0 if the log has no Attach for it
	pushes         push.Cursor
	fresh          bool // the client has never been attached
	isExpelled     bool // the node has ended the stream
	pendingQueries int  // number of unanswered queries
	sessionBytes   int  // the part of the activation's memory that counts for this stream
	// queries holds the client's running queries by seq, so that they can be cancelled. It omits the queries of methods
	// that never block (handler.Method.Quick).
	queries map[uint64]*request
	// following holds the queries that the client follows. It is nil until the client has followed one.
	following *followingClient
	// listens is set for a listener, which only reads and has no record in the
	// log; see push_listeners.go.
	listens bool
	// guest is set for a client, such as a web page, that only sends requests on this stream and gets no pushes on it.
	guest bool
	tab   string     // names the browser tab or client handle that has this stream; see wire.TabID
	gate  *joinGate  // wraps the client's link if the session has a join hook, and is otherwise nil
	peer  *room.Peer // the client's handle for signals and presence; nil until it has joined the room
	// grant is the result of the client's authorization, and permission is
	// derived from it for this session. Both are constant once the client is
	// served.
	grant      *wire.Grant
	permission wire.Permission
	expiry     env.Timer // ends the stream when the client's credentials expire; nil if they never do
	hasExpired bool      // the client's credentials have expired
	// awaitsAnswer is set while the client gets no pushes and no followed replies, because the authorization hook gives no
	// answer. trustedUntil is when that begins for a connected client, or 0; see access_recheck.go.
	awaitsAnswer bool
	trustedUntil time.Duration
	// successor and spread are the hints for a crash of this node that the client got last: the node to reconnect to,
	// and the period over which clients spread their reconnects.
	successor      endpoint
	spread         time.Duration
	isDisconnected bool // the stream has ended, or has got its last frame
	hadRequest     bool // a request has arrived on this stream
	// awaited is set if the stream has ended because the log did not answer. The client stays attached, and is expected
	// to return; see stall_return.go.
	awaited bool
}

// queue holds the unanswered requests of one client instance.
type queue struct {
	att     *attachment
	place   *list.Element       // this queue's element in session.order
	waiting map[uint64]*request // queued and in-flight writes, by the seq of their predecessor
	bySeq   map[uint64]*request // the same writes, by their own seq
	reads   []*request          // queries that cannot start yet, mostly behind a write of this client

	// turn is the value of session.writesAnswered after this client's last write. The client with the lowest value has
	// waited longest, and is served first.
	turn     uint64
	received uint64 // highest push that the client has acknowledged
	acked    uint64 // the client reports that it has all replies below this seq
	acking   bool   // an Ack command for this client is queued in session.ops
	// ackWanted is set from the worker's request for an acknowledgement (an AckWanted frame) until the client's answer
	// has been handled.
	ackWanted bool
	// awaitsResult is set while the client's queries wait for the result of the commands in flight. An operation in
	// session.ops then starts the queries.
	awaitsResult bool
	leaving      bool // the client has asked to close or detach, or has been expelled
}

// request is one piece of work for a handler: a call, a query, an alarm, a message or a hook. A client's cancellation
// of a call is a request too. A request that has had no effect may run again.
type request struct {
	// work builds the request's Write and receives its outcome. lane names the requests that pause together with this
	// one after a failure, and policy says which failures are retried. The request's source sets all three. They are
	// nil for a query.
	work   work
	lane   lane
	policy *policy
	dueUS  uint64 // log time before which the log refuses the request, or 0

	origin  handler.Origin
	client  []byte
	seq     uint64 // the request's number at its client or node; for other work, a number that names its cause
	prev    uint64 // seq of the client's previous write, which must take effect first
	ack     uint64 // the caller has all replies below this seq
	pushAck uint64 // the client has all pushes up to this seq
	attempt uint32 // the client's count of its attempts, which the response repeats
	again   bool   // the request is a retry, so a previous owner may have run it
	// old is set if the request was already pending at the session's two previous owners. If both crashed, the
	// request's handler is a likely cause; see rerun.go.
	old bool
	// resent is set if a node has sent this seq before, so that another copy of the call may be on its way.
	resent bool
	// cause, if not 0, replaces seq in the handler's idempotency key. The key thus stays the same if the request has
	// got a new seq.
	cause    uint64
	cancel   bool // commit a Cancel command for this seq instead of running the handler
	running  bool // in the batch that is executing or in flight
	proposed bool // a command for this request has been proposed at least once
	// giveUp is set if the client cancelled the call while it was running. If that run has no effect, the actor commits
	// a Cancel command instead of running the handler again.
	giveUp bool
	// abandoned is set if the cancel arrived before the handler returned, so none
	// of its writes will be committed.
	abandoned bool
	// confirmed is set if the client wants the leader to confirm this query, even while the worker has a lease.
	confirmed bool
	// hasMadeSpace is set once a stream was closed because the log had no space for this request.
	hasMadeSpace bool
	// usesMemory is set if the handler has run on memory that its app has not saved.
	usesMemory bool
	// causedBy is the user behind work that has no caller; see onBehalfOf.
	causedBy wire.CallerKey
	// permission is the caller's. It is unspecified for an alarm or a hook.
	permission wire.Permission
	tab        wire.Tab // the user and browser tab that sent the request, if a client or a page did
	method     string
	payload    []byte
	caller     caller
	event      *event        // details of an alarm, a message or a hook; nil for a call
	external   *externalCall // nil unless a node sent the request for a caller outside the cluster
	// outcome, if set, is the request's final result: its handler does not run.
	outcome *wire.Reply
	// refusal, if set, is the error with which the log refused the Write of an earlier run. The handler does not run
	// again: this run commits the error as the request's reply. See policy.recordsRefusal.
	refusal *wire.Reply
	// wasted is how long the run has taken, if it was a slowFailure.
	wasted time.Duration
	// isDecided is set if the application has ended the work with an error of its own; see handler.IsDecision.
	isDecided bool
	// crashes is set if the handler was not run, because it keeps killing its process.
	crashes bool
	// isListed is set if the request's work is listed as failed.
	isListed     bool
	reply        *wire.Reply      // the reply of the last run
	label        uint64           // names the state after the last run, for the caches of apps
	signals      []room.Addressed // the signals of the last run, which are sent once its Write has taken effect
	attemptRef   *wire.AttemptRef // the attempt of a task that has made this call, or nil
	step         *wire.TaskReport // set if that call is a step of the task
	report       *wire.AttemptRef // the attempt of a task that must still be current when the Write is applied, or nil
	traceparent  string           // the caller's trace context in W3C format, or empty
	att          *attachment      // the stream on which a client sent the request; set when the request runs
	chargedBytes int              // the memory for which the client is charged; see attachment.hold
}

// event holds the inputs of a handler that runs for an alarm, a message, a task's result or a hook, rather than for a
// call. They are copied into handler.Call.
type event struct {
	stateVersion uint32 // the version from which an upgrade hook converts the state
	creates      bool   // the hook for new sessions runs instead of the upgrade hook
	closes       bool   // that hook has refused the session, which is now closed instead
	timer        *wire.TimerID
	peer         string // the other session of a message, or the key of a task
	member       handler.Member
	inApp        bool // the hook runs in an app, and not on the node
	stream       streamEvent
	err          error
	result       *wire.Reply // the task's result, for the hook that runs after its result handler has failed
}

func newAttachment(link ingress.Link, client []byte) *attachment {
	return &attachment{link: link, client: client, name: string(client)}
}

// newAttachmentFromRequest returns a new attachment for a client's AttachReq. The log does not check the instance ids
// of listeners (read-only clients). So a listener's name includes its user, and collides neither with a writing client
// nor with another user's listener.
func newAttachmentFromRequest(link ingress.Link, f *wire.AttachReq) *attachment {
	att := newAttachment(link, f.GetInstance())
	att.pushes = push.NewCursor(att, f)
	secret := f.GetTab()
	if len(secret) == 0 {
		secret = f.GetInstance()
	}
	att.fresh = f.GetFresh()
	att.guest, att.tab = f.GetGuest(), wire.TabID(f.GetGrant().GetIdentity(), secret)
	if att.grant, att.listens = f.GetGrant(), f.GetListen(); att.listens {
		att.name += "/" + att.grant.GetIdentity()
	}
	return att
}

// authenticatedTab returns the client's user name and the id of its tab (one client handle, such as a browser tab).
func (a *attachment) authenticatedTab() wire.Tab {
	return wire.Tab{ID: a.tab, Identity: a.grant.GetIdentity()}
}

// setNumber records the epoch and the number under which the log knows this attachment, and returns the attachment.
func (a *attachment) setNumber(epoch, number uint64) *attachment {
	a.epoch, a.number = epoch, number
	return a
}

func newSession(w *Worker, id string) *session {
	return &session{w: w, id: id, queues: make(map[string]*queue)}
}

// wakeActor starts the actor's goroutine if the actor is resting. A busy actor finds new work by itself. s.mu is held.
func (s *session) wakeActor() {
	if s.actor == actorResting {
		s.enter(actorWorking)
		s.w.spawn(s.runActor)
	}
}

// runActor does the session's work until none is left or commands are in flight. It
// is called in the state actorWorking, and without the mutex.
func (s *session) runActor() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.actor == actorWorking {
		switch state := s.service(); {
		case state == serviceFrozen:
			s.enter(actorResting)
			s.refuseOpsDuringFreeze()
			s.freeze.markQuiescent()
		case state == serviceStale:
			s.refreshStaleActivation()
		case len(s.ops) > 0:
			o := s.ops[0]
			s.ops = s.ops[1:]
			s.runOp(o)
		case state == serviceServing && s.act.closing && !s.act.awaitsCloseHooks():
			s.runOp(closeAfterHandlerOp())
		default:
			s.countMemory()
			s.runNextBatch()
		}
	}
}

// runOp builds a control operation's commands and proposes them, which leaves the actor in the state actorCommitting.
// If the operation has no commands, the actor keeps working. s.mu is held.
func (s *session) runOp(o op) {
	settled := func(res []*wire.Result, err error) { o.done(s, res, err) }
	cmds := o.build(s)
	if s.act != nil && len(cmds) > 0 && cmds[0].GetClose() != nil {
		s.act.closeProposed.Store(true)
	}
	var local *wire.Result
	if o.local != nil && len(cmds) > 0 {
		local = o.local(s, cmds[0])
	}
	switch {
	case len(cmds) == 0:
	case local != nil:
		s.enter(actorCommitting)
		s.w.spawn(func() { s.finishCommit([]*wire.Result{local}, nil, o.before, settled) })
	case o.retry:
		s.commitWithRetry(cmds, settled)
	default:
		s.commitCommands(cmds, o.before, settled)
	}
}

// runNextBatch takes the next batch of requests, runs their handlers and proposes their Writes. If there is no request,
// it lets the actor rest. s.mu is held, except while the handlers run.
func (s *session) runNextBatch() {
	b := s.takeNextBatch()
	if b == nil {
		s.enter(actorResting)
		s.removeIfIdle()
		return
	}
	if !b.bindState() {
		return
	}
	s.running = b
	b.startClock()
	s.mu.Unlock()
	// Only an early commit changes the activation while the handlers run.
	if s.w.mayCrashNode(b.reqs[0]) {
		s.w.shedder.processors.Run(b.runHandlers)
	} else {
		b.runHandlers()
	}
	b.state.close()
	s.mu.Lock()
	b.stopClock()
	if b.state.failure() == error(errReplicaIsAhead) && s.act == b.act {
		s.handleReplicaAhead()
	}
	s.running = nil
	if len(b.cmds) > 0 {
		s.commitBatch(b)
		return
	}
	// No handler has produced a command, so there is no result to wait for.
	b.spans.endCommit(nil, nil)
	b.settle(nil, nil)
	s.settleRoom()
}

// commitCommands proposes commands, and suspends the actor until they have results. finishCommit then calls the two
// callbacks on a new goroutine. s.mu is held.
func (s *session) commitCommands(cmds []*wire.Command, before func(*session, []*wire.Result), settled func([]*wire.Result, error)) {
	s.enter(actorCommitting)
	s.w.propose(cmds, func(res []*wire.Result, err error) {
		s.w.spawn(func() { s.finishCommit(res, err, before, settled) })
	})
}

// finishCommit continues the actor after the log has answered a control operation. It calls the first callback, if that
// is not nil and the log returned results, without s.mu. It then calls the second callback under s.mu, and runs the
// actor. s.mu is not held.
//
// An operation with a first callback activates the session. So finishCommit also checks whether the session has ended
// meanwhile: the event for that end may have arrived while there was no activation to drop.
func (s *session) finishCommit(res []*wire.Result, err error, before func(*session, []*wire.Result), settled func([]*wire.Result, error)) {
	if before != nil && err == nil {
		before(s, res)
	}
	s.handleResults(res, err, settled)
	if before != nil {
		s.w.deactivateIfEpochOver(s.id)
	}
	s.runActor()
}

// handleResults returns the actor to the state actorWorking, and passes the log's results to the callback under s.mu.
// If a result has only the header of a large session, handleResults first waits for the local replica and reads the
// rest from there. Only a command that was proposed alone returns a session. s.mu is not held.
func (s *session) handleResults(res []*wire.Result, err error, settled func([]*wire.Result, error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && s.needsReplica(res[0]) {
		s.mu.Unlock()
		var completed *wire.Result
		completed, err = s.w.completeRow(res[0])
		res = []*wire.Result{completed}
		s.mu.Lock()
	}
	s.enter(actorWorking)
	s.memory.invalidate()
	settled(res, err)
}

// isIdle reports whether runActor would find nothing to do. s.mu is held.
func (s *session) isIdle() bool {
	switch s.service() {
	case serviceInactive:
		return len(s.ops)+len(s.calls) == 0
	case serviceServing:
		return len(s.ops) == 0 && !s.act.closing && !s.hasWork()
	}
	return false
}

// overloadRetry is the delay before commands that must reach the log are
// proposed again after OVERLOADED.
const overloadRetry = 50 * time.Millisecond

// commitWithRetry proposes commands that must reach the log, such as a Detach, and proposes them again for as long as
// the log answers OVERLOADED. The actor is suspended until the callback gets the results, under s.mu. s.mu is held.
func (s *session) commitWithRetry(cmds []*wire.Command, settled func([]*wire.Result, error)) {
	s.enter(actorCommitting)
	s.proposeUntilAccepted(cmds, settled)
}

func (s *session) proposeUntilAccepted(cmds []*wire.Command, settled func([]*wire.Result, error)) {
	s.w.propose(cmds, func(res []*wire.Result, err error) {
		s.w.spawn(func() {
			if wire.CodeOf(err) == wire.Code_OVERLOADED && env.Sleep(s.w.ctx, s.w.cfg.Clock, overloadRetry) == nil {
				s.proposeUntilAccepted(cmds, settled)
				return
			}
			s.handleResults(res, err, settled)
			s.runActor()
		})
	})
}

// removeIfIdle removes the session from the worker's table if it has no state and no
// work. s.mu is held.
func (s *session) removeIfIdle() {
	if s.act == nil && s.freeze == nil && len(s.ops) == 0 && len(s.queues) == 0 && len(s.calls) == 0 && s.actor == actorResting {
		s.w.removeSession(s)
	}
}

// enqueueOp queues a control operation, such as an attach, and wakes the actor. A frozen session may refuse the
// operation; see op.park. s.mu is held.
func (s *session) enqueueOp(o op) {
	s.ops = append(s.ops, o)
	if s.freeze != nil && !s.isBusy() {
		s.refuseOpsDuringFreeze()
		return
	}
	s.wakeActor()
}

// refuseOpsDuringFreeze drops and refuses the queued control operations of a frozen session, except those that may wait
// for the end of the move (op.park). s.mu is held.
func (s *session) refuseOpsDuringFreeze() {
	kept := s.ops[:0]
	for _, o := range s.ops {
		if o.park {
			kept = append(kept, o)
		} else if o.refuse != nil {
			o.refuse()
		}
	}
	s.ops = kept
}

// refreshStaleActivation repairs an activation that may lack a committed change. It proposes a Claim command, rebuilds
// the activation from the session state in the result, and sends the replies that were held back. s.mu is held.
func (s *session) refreshStaleActivation() {
	cmd := &wire.Command{Kind: &wire.Command_Claim{Claim: &wire.Claim{Session: s.id, Epoch: s.act.epoch, Owner: s.act.owner}}}
	s.commitWithRetry([]*wire.Command{cmd}, func(res []*wire.Result, err error) {
		if err != nil || s.act == nil {
			s.deactivate(wire.Code_RETRY, "retry")
			return
		}
		if code := res[0].GetCode(); code != wire.Code_OK {
			s.deactivateAfterRefusal(code)
			return
		}
		s.rebuildActivation(res[0])
		s.detachClientsWithoutStream()
		s.sendHeldReplies()
		s.recheckQueues()
	})
}

// detachClientsWithoutStream queues a Detach for each client that the log records as attached, but that has no stream
// to this node. Otherwise the session would never expire. s.mu is held.
func (s *session) detachClientsWithoutStream() {
	for client, number := range s.act.numbers {
		if s.queues[client] == nil {
			s.ops = append(s.ops, detachOp(newAttachment(nil, []byte(client)).setNumber(s.act.epoch, number), false))
		}
	}
}

// disconnectDisplacedClient ends the stream of a client that another client has replaced.
func (s *session) disconnectDisplacedClient(client string, q *queue) {
	q.att.link.Bye(wire.Code_DISPLACED, "another client attached to the session")
	s.w.cfg.Logger.Info("a client lost its session to another one", "session", s.id)
	s.removeClient(client)
}

// sendHeldReplies sends the replies that were held back while the activation was being rebuilt, and then all unsent
// pushes. s.mu is held.
func (s *session) sendHeldReplies() {
	for _, h := range s.held {
		s.w.sendAndCountResponse(h.att, h.frame)
	}
	s.held = nil
	s.sendAllPushes()
}

// deactivateAfterRefusal ends the activation after the log has refused a command because the session has ended or has
// another owner. The code decides what the clients are told. s.mu is held.
func (s *session) deactivateAfterRefusal(code wire.Code) {
	switch {
	case code == wire.Code_STALE_INCARNATION:
		inc := s.act.owner.GetIncarnation()
		s.deactivate(wire.Code_MOVED, "the session has another owner now")
		// The incarnation may be over, or only its ownership of this session: the local replica knows.
		s.w.spawn(func() { s.w.fenceIfIncarnationEnded(inc) })
	case code.IsGone():
		s.deactivate(code, "the session has ended")
	default:
		s.deactivate(wire.Code_MOVED, "the session has another owner now")
	}
}

// recordServedInterval remembers the range of the log during which the ending activation served the session, so that
// OwnershipIntervals can report it. s.mu is held.
func (s *session) recordServedInterval() {
	if s.act != nil {
		s.w.served.add(s.act.servedInterval(s.id))
	}
}

// disconnectAllClients ends the streams of all clients, but proposes no Detach. In the log the clients stay attached
// until a later Detach, Attach or change of owner. s.mu is held.
func (s *session) disconnectAllClients(code wire.Code, message string) {
	for q := range s.clients() {
		s.removeClient(q.att.name)
		if q.att.listens && code == wire.Code_MOVED {
			s.w.redirectListener(q.att, message)
			continue
		}
		q.att.link.Bye(code, message)
	}
	s.held = nil
}
