package worker

import (
	"container/list"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/internal/worker/room"
)

// session is the actor of one session on this worker.
type session struct {
	w  *Worker
	id string

	mu    sync.Mutex
	actor actorState
	// act, stale and freeze make up the serviceState.
	act *activation
	// stale is set when a result did not follow the activation. A Claim then
	// rebuilds the activation before any reply is sent.
	stale bool
	held  []held // replies that are held back until a Claim has rebuilt the activation
	ops   []op
	// queues holds the requests of attached client instances.
	// Invariant: order has the same queues; see clients.
	queues map[string]*queue
	order  list.List
	freeze *freeze
	// running is the batch whose handlers are running, or nil.
	running        *batch
	visible        visibleCommit
	jointAckQueued bool   // a joint acknowledgement is queued in ops
	writesAnswered uint64 // counts the clients' writes; see queue.turn
	// callerTurns has the latest queue.turn of each user or address, if the session has several members.
	callerTurns map[wire.CallerKey]uint64
	turn        int // the source that was asked last; see takeNextBatch
	upgrade     upgrade
	retries     map[lane]*retry
	wakeup      wakeup
	calls       []*callList // calls of nodes, in order of arrival
	inbox       inbox
	guard       *crashGuard // see guardFor
	room        *room.Room  // of the activation's epoch; nil until a client needs it
	// activeUntil is when a session without clients may be deactivated, by the worker's clock.
	activeUntil time.Duration
}

// held is a response that must not be sent while the activation is stale.
type held struct {
	att   *attachment
	frame *wire.ServerFrame
}

// op is a queued control operation, such as an attach. build returns the
// commands, or none if nothing is left to do; done gets their results. Both run
// under the session's mutex.
type op struct {
	build func(*session) []*wire.Command
	// local, if set, may return a result that stands for that of the only command, which is then not proposed.
	local func(*session, *wire.Command) *wire.Result
	// before, if set, gets the results before done does, without the mutex but
	// before the actor continues. It does work that must precede serving the
	// session.
	before func(*session, []*wire.Result)
	done   func(*session, []*wire.Result, error)
	// park makes the operation wait for the end of a freeze instead of being
	// refused.
	park bool
	// retry proposes the commands again while the log is overloaded.
	retry  bool
	refuse func()
	// att is the attachment that the operation opens or prepares, if any.
	att *attachment
}

// attachment is a client instance's stream to this session. Its session's mutex
// guards the mutable fields.
type attachment struct {
	link           Link
	client         []byte
	name           string // the key in session.queues: client, or for a listener a string that cannot collide with a client
	epoch          uint64 // the epoch in which number was assigned
	number         uint64 // the attachment's number in the log; 0 if the log has no Attach for it
	sent           uint64 // seq of the last push that was sent to the client
	pushAcked      uint64 // highest push that the client is known to have, or will not get
	hidden         hiddenPushes
	fresh          bool // the client has never been attached
	lagging        bool // tasks do not wait for this client; see task_pacing.go
	pendingQueries int  // number of unanswered queries
	// queries holds the unanswered queries that are not Quick, by seq.
	queries map[uint64]*request
	// listens is set for a listener, which only reads and has no record in the
	// log; see listen.go.
	listens bool
	// guest is set if the stream carries no pushes; see wire.AttachReq.
	guest bool
	tab   string     // see wire.TabID
	peer  *room.Peer // nil until the client has joined the room
	// grant is the result of the client's authorization, and permission is
	// derived from it for this session. Both are constant once the client is
	// served.
	grant      *wire.Grant
	permission wire.Permission
	expiry     env.Timer // ends the stream when the grant expires; nil: it does not
	hasExpired bool      // the timer has fired
	// streamToken proves that a byte stream belongs to this attachment.
	streamToken []byte
	// The successor and the reconnect window that were last sent to the client.
	successor endpoint
	spread    time.Duration
	// awaitsAck is set while a listener gets no pushes, because it has yet to report its last push.
	awaitsAck  bool
	hadRequest bool // a request has arrived on this stream
	awaited    bool // the stream has ended because of a stall, and the client is expected back; see return.go
}

// queue holds the unanswered requests of one client instance.
type queue struct {
	att     *attachment
	place   *list.Element       // this queue's element in session.order
	waiting map[uint64]*request // queued and in-flight writes, by the seq of their predecessor
	bySeq   map[uint64]*request // the same, by seq
	reads   []*request          // queries that wait for an earlier write of the same client

	turn     uint64 // the value of session.writesAnswered after this client's last write
	received uint64 // highest push that the client has acknowledged
	acked    uint64 // lowest unanswered seq, as reported by the client
	acking   bool   // an Ack is queued in ops
	// ackWanted is set while an acknowledgement was requested and is outstanding.
	ackWanted bool
	// awaitsResult is set while an operation is queued that starts the client's queries.
	awaitsResult bool
	leaving      bool // the client's Close or Detach is queued in ops
}

// request is one run, or the next run, of a handler; or a client's CancelReq.
type request struct {
	// work, lane and policy are set by the request's source. A query has none.
	work   work
	lane   lane
	policy *policy
	dueUS  uint64 // log time before which the log refuses the request, or 0

	origin  handler.Origin
	client  []byte
	seq     uint64
	prev    uint64
	ack     uint64
	pushAck uint64
	attempt uint32
	again   bool // the request is a retry, so a previous owner may have run it
	old     bool // the two previous owners may both have run it
	// resent is set if a node has sent this seq before, so that another copy of the call may be on its way.
	resent   bool
	cause    uint64 // if not 0, the Seq of the Fence instead of seq
	cancel   bool
	running  bool // in the batch that is executing or in flight
	proposed bool // the log has had a command of it
	giveUp   bool // cancelled while running: if it is refused, commit a Cancel instead
	// abandoned is set if the cancel arrived before the handler returned, so none
	// of its writes will be committed.
	abandoned bool
	// confirmed is set for a query that needs a marker even under a lease.
	confirmed bool
	// internal is set if the caller may call internal methods.
	internal bool
	tab      wire.Tab // of a client, or of a page that calls over HTTP
	method   string
	payload  []byte
	caller   caller
	event    *event        // nil for a call
	external *externalCall // nil unless a node sent the request for a caller outside the cluster
	// outcome, if set, is the request's final result: its handler does not run.
	outcome *wire.Reply
	// refusal, if set, is the log's refusal of an earlier run, which this run records; see policy.recordsRefusal.
	refusal *wire.Reply
	// permanent is set if the handler failed in a way that a retry would not change.
	permanent   bool
	reply       *wire.Reply      // of the last run
	label       uint64           // of the state after the last run
	signals     []room.Addressed // of the last run
	attemptRef  *wire.AttemptRef // the attempt that has made the call, if any
	report      *wire.AttemptRef // the attempt whose output the last run has applied
	traceparent string           // of the caller's span; see trace.go
	att         *attachment      // of a client's request, once it runs
	heldBytes   int              // see attachment.hold
}

// event holds the fields of a Call that only messages, tasks and hooks have.
type event struct {
	stateVersion uint32 // before an upgrade
	timer        *wire.TimerID
	peer         string
	member       handler.Member
	inApp        bool // see handler.Call
	err          error
	result       *wire.Reply // of the task whose result handler has failed
}

func newAttachment(link Link, client []byte, sent uint64) *attachment {
	return &attachment{link: link, client: client, name: string(client), sent: sent, pushAcked: sent}
}

// newAttachmentFromRequest returns the attachment for an AttachReq. The log does not check
// the instances of listeners, so their names are made to collide neither with
// members nor with other users.
func newAttachmentFromRequest(link Link, f *wire.AttachReq) *attachment {
	att := newAttachment(link, f.GetInstance(), f.GetPushAck())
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

// authenticatedTab returns who the client is.
func (a *attachment) authenticatedTab() wire.Tab {
	return wire.Tab{ID: a.tab, Identity: a.grant.GetIdentity()}
}

// setNumber records the attachment's epoch and number in the log.
func (a *attachment) setNumber(epoch, number uint64) *attachment {
	a.epoch, a.number = epoch, number
	return a
}

func newSession(w *Worker, id string) *session {
	return &session{w: w, id: id, queues: make(map[string]*queue)}
}

// wakeActor starts the actor if it has something to do. s.mu is held.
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
		case state == serviceServing && s.act.closing:
			s.runOp(closeAfterHandlerOp())
		default:
			s.runNextBatch()
		}
	}
}

// runOp proposes an operation's commands, if it has any. s.mu is held.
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

// runNextBatch runs and proposes a batch, or lets the actor rest. s.mu is held, except while the handlers run.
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
	b.runHandlers() // only an early commit changes the activation meanwhile
	b.state.close()
	s.mu.Lock()
	b.stopClock()
	if b.state.failure() == error(errReplicaIsAhead) && s.act == b.act {
		s.stale = true
	}
	s.running = nil
	if len(b.cmds) > 0 {
		s.commitBatch(b)
		return
	}
	b.spans.endCommit(nil, nil)
	b.settle(nil, nil)
	s.settleRoom()
}

// commitCommands proposes commands, and calls finishCommit when they have results.
func (s *session) commitCommands(cmds []*wire.Command, before func(*session, []*wire.Result), settled func([]*wire.Result, error)) {
	s.enter(actorCommitting)
	s.w.propose(cmds, func(res []*wire.Result, err error) {
		s.w.spawn(func() { s.finishCommit(res, err, before, settled) })
	})
}

// finishCommit calls before, if set, without the mutex, then settled under the mutex, and then continues the actor.
// Operations that set before activate the session, so for them it also checks whether the session has ended meanwhile: the
// event for that end may have arrived when there was no activation to drop. s.mu is not held.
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

// handleResults calls settled under the mutex. It first completes a partial row from which settled may build an
// activation. Only a single command returns a row.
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

// commitWithRetry is commitCommands for commands that must reach the log: while the log
// is overloaded, the actor stays committing and proposes them again.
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

// enqueueOp adds a control operation. s.mu is held.
func (s *session) enqueueOp(o op) {
	s.ops = append(s.ops, o)
	if s.freeze != nil && !s.isBusy() {
		s.refuseOpsDuringFreeze()
		return
	}
	s.wakeActor()
}

// refuseOpsDuringFreeze refuses the queued operations that do not have park set.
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

// refreshStaleActivation rebuilds a stale activation from the result of a Claim, then sends the
// held replies.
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

// detachClientsWithoutStream detaches the clients that are attached in the row but have no
// stream here. Otherwise the session would never expire.
func (s *session) detachClientsWithoutStream() {
	for client, number := range s.act.numbers {
		if s.queues[client] == nil {
			s.ops = append(s.ops, detachOp(newAttachment(nil, []byte(client), 0).setNumber(s.act.epoch, number), false))
		}
	}
}

// isFollowedBy reports whether the activation is the session just before the command that returned the row in res.
func (s *session) isFollowedBy(res *wire.Result) bool {
	return s.act != nil && !s.stale && s.act.epoch == res.GetRow().GetEpoch() && s.act.change == res.GetBefore()
}

// rebuildActivation brings the activation to the row of a committed command, and ends the streams of clients that are
// no longer attached. See needsReplica for a partial row.
func (s *session) rebuildActivation(res *wire.Result) {
	if s.isFollowedBy(res) {
		s.act.adoptHeader(res.GetRow(), res.GetPosition())
	} else {
		s.replaceActivation(res)
	}
	s.omitAbsentClients()
	for client, q := range s.queues {
		if s.act.numbers[client] != q.att.number {
			s.disconnectDisplacedClient(client, q)
		}
	}
}

func (s *session) replaceActivation(res *wire.Result) {
	first, since := res.GetPosition(), res.GetRow().GetEpoch()
	act := newActivation(res.GetRow(), res.GetPosition())
	act.guard, act.since = s.guardFor(res.GetRow()), s.w.cfg.LogTime()
	if s.act != nil && s.act.epoch == act.epoch {
		first, since, act.since = s.act.first, s.act.streamsSince, s.act.since
		act.presence.missing = s.act.presence.missing
	} else {
		s.dismissListeners()
		s.closeRoom(wire.Code_MOVED)
		s.recordServedInterval()
		s.w.streams.EndEarlierEpochs(s.id, act.epoch)
	}
	act.records.base = baseIndex(res)
	act.recentItems.base = baseIndex(res)
	act.first, act.streamsSince = first, since
	s.act, s.stale = act, false
	s.settleRoom()
}

// disconnectDisplacedClient ends the streams of a client that another client has replaced.
func (s *session) disconnectDisplacedClient(client string, q *queue) {
	q.att.link.Bye(wire.Code_DISPLACED, "another client attached to the session")
	s.w.cfg.Logger.Info("a client lost its session to another one", "session", s.id)
	s.removeClient(client)
	s.w.streams.EndClientStreams(s.id, client, wire.Errorf(wire.Code_DISPLACED, "another client attached to the session"))
}

// sendHeldReplies sends the replies that waited for a Claim.
func (s *session) sendHeldReplies() {
	for _, h := range s.held {
		s.w.sendAndCountResponse(h.att, h.frame)
	}
	s.held = nil
	s.sendAllPushes()
}

// deactivateAfterRefusal ends the activation because the log refused a command of its owner.
func (s *session) deactivateAfterRefusal(code wire.Code) {
	switch code {
	case wire.Code_STALE_INCARNATION:
		inc := s.act.owner.GetIncarnation()
		s.deactivate(wire.Code_MOVED, "the session has another owner now")
		// The incarnation may be over, or only its ownership of this session: the local
		// state machine knows.
		s.w.spawn(func() { s.w.fenceIfIncarnationEnded(inc) })
	case wire.Code_UNKNOWN_SESSION, wire.Code_SESSION_CLOSED, wire.Code_SESSION_EXPIRED:
		s.deactivate(code, "the session has ended")
	default:
		s.deactivate(wire.Code_MOVED, "the session has another owner now")
	}
}

// deactivate ends the activation and all its streams. s.mu is held.
func (s *session) deactivate(code wire.Code, message string) {
	s.closeRoom(code)
	s.disconnectAllClients(code, message)
	s.w.streams.HandleDeactivation(s.id, code, message)
	s.recordServedInterval()
	s.act, s.stale, s.held = nil, false, nil
	s.wakeup.stop()
	s.retries, s.upgrade = nil, upgrade{}
	s.inbox.pending = false
	s.refuseNodeCalls()
	if s.running != nil {
		s.running.recordCutOff(code)
		for _, r := range s.running.reqs {
			r.caller.abandon(errNotServed)
		}
	}
	s.removeIfIdle()
}

// recordServedInterval records the activation's interval for OwnershipIntervals.
func (s *session) recordServedInterval() {
	if s.act != nil {
		s.w.served.add(s.act.servedInterval(s.id))
	}
}

// disconnectAllClients ends all streams without detaching their clients: the attachments
// stay in the row until a Detach, an Attach or a change of owner.
func (s *session) disconnectAllClients(code wire.Code, message string) {
	for q := range s.clients() {
		s.removeClient(q.att.name)
		if q.att.listens && code == wire.Code_MOVED {
			s.w.redirectListener(q.att, message)
			continue
		}
		q.att.link.Bye(code, message)
	}
	s.w.streams.DisconnectLinks(s.id, "", code, message)
	s.held = nil
}
