package worker

import (
	"container/list"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// session is the actor of one session on this worker.
type session struct {
	w  *Worker
	id string

	mu   sync.Mutex
	dead bool // no longer in the worker's table

	// Invariant: while busy, exactly one goroutine runs the session, or exactly one
	// group of its commands is with the log. Nothing else is proposed for it.
	busy bool
	act  *activation
	// stale: a result did not follow the activation, which is remade by a Claim
	// before any reply leaves.
	stale bool
	held  []held // replies that wait for that Claim
	ops   []op
	// queues holds the requests of attached client instances.
	// Invariant: order has the same queues; see clients.
	queues map[string]*queue
	order  list.List
	freeze *freeze
	// running is the group whose handlers run, nil if none do.
	running    *group
	roomAcking bool // an acknowledgement of all clients is among the operations
	turn       int  // which handlers ran last; see nextTurn
	ringer     ringer
	calls      []*call // of other nodes, in the order in which they came
}

// held is an answer that must not leave before the activation is known good.
type held struct {
	att   *attachment
	frame *wire.ServerFrame
}

// op is a control operation in its turn. build returns the commands, or none if
// there is nothing to do any more; done gets their results. Both run under the
// session's mutex.
type op struct {
	build func(*session) []*wire.Command
	// before, where set, sees the results first, without the mutex, while it is
	// still the session's turn: for what must come before the session is served.
	before func(*session, []*wire.Result)
	done   func(*session, []*wire.Result, error)
	// park: wait out a freeze instead of being refused under it.
	park bool
	// retry: propose again while the log has no room.
	retry  bool
	refuse func()
	// att is the attachment that the operation is to bring, if it does.
	att *attachment
}

// attachment is a client instance's stream to this session. Its session's mutex
// guards what changes.
type attachment struct {
	link   Link
	client []byte
	name   string // the key of maps: client, or for a listener a string that no instance equals
	epoch  uint64 // in which it has number
	number uint64 // 0: none was ever opened for it
	sent   uint64 // highest push sent
	heard  uint64 // highest push that the client is known to have, or will not get
	asked  int    // queries without an answer
	// queries are those among them whose handlers may take long, by seq.
	queries map[uint64]*request
	// listens: the client only reads, and the log does not know of it; see listen.go.
	listens bool
	// grant is the result of the client's authorization, and permission what follows from it
	// for this session. Both are constant once the client is served.
	grant      *wire.Grant
	permission wire.Permission
	expiry     env.Timer // ends the stream when the grant expires; nil: it does not
	// streamToken shows that a byte stream is this attachment's.
	streamToken []byte
	// The successor that the client knows, and how it is reached.
	successor endpoint
	spread    time.Duration
}

// queue is what one client instance has asked for and has no answer to.
type queue struct {
	att     *attachment
	place   *list.Element       // in the order of its session
	waiting map[uint64]*request // writes, by the seq that must come before
	bySeq   map[uint64]*request // the same and those in flight, by seq
	reads   []*request          // queries behind a write of their own client

	received uint64 // highest push that the client says it has
	acked    uint64 // lowest seq without an answer, as it says
	acking   bool   // an Ack is among the operations
	// ackWanted: the client was asked for acked, and has not said.
	ackWanted bool
	leaving   bool // a Close or Detach of the client is among the operations
}

// request is a Request or CancelReq of a client.
type request struct {
	origin  Origin
	client  []byte
	seq     uint64
	prev    uint64
	ack     uint64
	pushAck uint64
	attempt uint32
	again   bool // another owner may have run it
	cancel  bool
	running bool // in the group that is executed or with the log
	giveUp  bool // cancelled while it ran: if it is refused, settle it instead
	// abandoned: the cancel came before the handler had returned, so nothing of
	// the request will ever be committed.
	abandoned bool
	// confirmed: a query to be answered by way of the log.
	confirmed bool
	// internal: the caller may call internal methods.
	internal bool
	method   string
	payload  []byte
	caller   caller
}

func newAttachment(link Link, client []byte, sent uint64) *attachment {
	return &attachment{link: link, client: client, name: string(client), sent: sent, heard: sent}
}

// attachmentOf returns the attachment that an AttachReq asks for. The log does not check the
// instances of listeners, so their names collide neither with members nor with other users.
func attachmentOf(link Link, f *wire.AttachReq) *attachment {
	att := newAttachment(link, f.GetInstance(), f.GetPushAck())
	if att.grant, att.listens = f.GetGrant(), f.GetListen(); att.listens {
		att.name += "/" + att.grant.GetIdentity()
	}
	return att
}

// opened records the attachment's place in the log. Each epoch starts from one.
func (a *attachment) opened(epoch, number uint64) *attachment {
	a.epoch, a.number = epoch, number
	return a
}

func newSession(w *Worker, id string) *session {
	return &session{w: w, id: id, queues: make(map[string]*queue)}
}

// kick starts the actor if it has something to do. s.mu is held.
func (s *session) kick() {
	if s.busy || s.dead {
		return
	}
	s.busy = true
	s.w.spawn(s.run)
}

// run does the session's work until there is none or some of it is with the
// log. It is entered with busy set and not holding the mutex.
func (s *session) run() {
	s.mu.Lock()
	for {
		if s.freeze != nil {
			s.busy = false
			s.refuseUnderFreeze()
			s.freeze.settle()
			s.mu.Unlock()
			return
		}
		if s.stale && s.act != nil {
			s.claim()
			s.mu.Unlock()
			return
		}
		if len(s.ops) > 0 {
			o := s.ops[0]
			s.ops = s.ops[1:]
			if cmds := o.build(s); len(cmds) > 0 {
				settled := func(res []*wire.Result, err error) { o.done(s, res, err) }
				if o.retry {
					s.commitWithRetry(cmds, settled)
				} else {
					s.commit(cmds, o.before, settled)
				}
				s.mu.Unlock()
				return
			}
			continue
		}
		g := s.nextTurn()
		if g == nil {
			s.busy = false
			s.retire()
			s.mu.Unlock()
			return
		}
		s.running = g
		s.mu.Unlock()
		g.execute() // handlers run without the mutex; busy keeps the state still
		s.mu.Lock()
		s.running = nil
		if g.reqs = g.reqs[:len(g.cmds)]; len(g.reqs) == 0 {
			continue
		}
		s.commitGroup(g)
		s.mu.Unlock()
		return
	}
}

// commit hands commands to the log. before, if set, runs without the mutex,
// settled under it; then the actor goes on. Commands with a before activate the session. It may
// have ended since they were applied: nothing was there then that observeSession could have ended.
func (s *session) commit(cmds []*wire.Command, before func(*session, []*wire.Result), settled func([]*wire.Result, error)) {
	s.w.propose(cmds, func(res []*wire.Result, err error) {
		s.w.spawn(func() {
			if before != nil && err == nil {
				before(s, res)
			}
			s.mu.Lock()
			settled(res, err)
			s.mu.Unlock()
			if before != nil {
				s.w.observeSession(s.id)
			}
			s.run()
		})
	})
}

// quiet reports whether run would find nothing to do. s.mu is held.
func (s *session) quiet() bool {
	if s.freeze != nil || s.stale || len(s.ops) > 0 || len(s.calls) > 0 {
		return false
	}
	if s.act == nil {
		return true
	}
	for client := range s.act.numbers {
		if q := s.queues[client]; q != nil && len(q.waiting) > 0 {
			return false
		}
	}
	return len(s.act.alarms) == 0 && len(s.act.numbers) > 0 // else see unattended
}

// roomRetry is how soon commands that must be settled are proposed again when
// the log had no room for them.
const roomRetry = 50 * time.Millisecond

// commitWithRetry is commit for commands that must reach the log: while
// the log has no room for them the session stays busy and proposes them again.
func (s *session) commitWithRetry(cmds []*wire.Command, settled func([]*wire.Result, error)) {
	s.w.propose(cmds, func(res []*wire.Result, err error) {
		s.w.spawn(func() {
			if wire.CodeOf(err) == wire.Code_OVERLOADED && env.Sleep(s.w.ctx, s.w.cfg.Clock, roomRetry) == nil {
				s.commitWithRetry(cmds, settled)
				return
			}
			s.mu.Lock()
			settled(res, err)
			s.mu.Unlock()
			s.run()
		})
	})
}

// retire forgets a session that holds nothing. s.mu is held.
func (s *session) retire() {
	if s.act == nil && s.freeze == nil && len(s.ops) == 0 && len(s.queues) == 0 && len(s.calls) == 0 && !s.busy && !s.dead {
		s.w.forget(s)
	}
}

// enqueue adds a control operation. s.mu is held.
func (s *session) enqueue(o op) {
	s.ops = append(s.ops, o)
	if s.freeze != nil && !s.busy {
		s.refuseUnderFreeze()
		return
	}
	s.kick()
}

// refuseUnderFreeze answers operations that a freeze does not park.
func (s *session) refuseUnderFreeze() {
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

// claim remakes the activation from the log's answer, then lets held replies go.
func (s *session) claim() {
	cmd := &wire.Command{Kind: &wire.Command_Claim{Claim: &wire.Claim{Session: s.id, Epoch: s.act.epoch, Owner: s.act.owner}}}
	s.commitWithRetry([]*wire.Command{cmd}, func(res []*wire.Result, err error) {
		if err != nil || s.act == nil {
			s.drop(wire.Code_RETRY, "ask again")
			return
		}
		if code := res[0].GetCode(); code != wire.Code_OK {
			s.lost(code)
			return
		}
		s.remake(res[0])
		s.detachOrphans()
		s.releaseHeld()
		s.reexamine()
	})
}

// detachOrphans closes attachments on record that no stream here stands for.
// Left open, they would keep the session from ever expiring.
func (s *session) detachOrphans() {
	for client, number := range s.act.numbers {
		if s.queues[client] == nil {
			s.ops = append(s.ops, detachOp(newAttachment(nil, []byte(client), 0).opened(s.act.epoch, number), false))
		}
	}
}

// remake replaces the activation by the row of a committed command. Streams of
// clients that are attached no more are ended.
func (s *session) remake(res *wire.Result) {
	first, since := res.GetPosition(), res.GetRow().GetEpoch()
	act := newActivation(res.GetRow(), res.GetPosition())
	if s.act != nil && s.act.epoch == act.epoch {
		first, since, act.lostRun = s.act.first, s.act.streamsSince, s.act.lostRun
	} else {
		s.dismissListeners()
		s.retireActivation()
		s.w.streams.begin(s.id, act.epoch)
	}
	act.since = s.w.cfg.LogTime()
	act.first, act.streamsSince = first, since
	s.act, s.stale = act, false
	for client, q := range s.queues {
		if s.act.numbers[client] != q.att.number {
			s.displace(client, q)
		}
	}
}

// displace ends what serves a client that is attached no more.
func (s *session) displace(client string, q *queue) {
	q.att.link.Bye(wire.Code_DISPLACED, "another client attached to the session")
	s.w.cfg.Logger.Info("a client lost its session to another one", "session", s.id)
	s.remove(client)
	s.w.streams.endClient(s.id, client, wire.Errorf(wire.Code_DISPLACED, "another client attached to the session"))
}

// releaseHeld sends the replies that waited for a Claim.
func (s *session) releaseHeld() {
	for _, h := range s.held {
		s.w.respond(h.att, h.frame)
	}
	s.held = nil
	s.sendAllPushes()
}

// lost ends the activation because the log refused a command of its owner.
func (s *session) lost(code wire.Code) {
	switch code {
	case wire.Code_STALE_INCARNATION:
		inc := s.act.owner.GetIncarnation()
		s.drop(wire.Code_MOVED, "the session has another owner now")
		// The incarnation may be over, or only its ownership of this session: the local
		// state machine knows.
		s.w.spawn(func() { s.w.checkIncarnation(inc) })
	case wire.Code_UNKNOWN_SESSION, wire.Code_SESSION_CLOSED, wire.Code_SESSION_EXPIRED:
		s.drop(code, "the session is no more")
	default:
		s.drop(wire.Code_MOVED, "the session has another owner now")
	}
}

// drop ends the activation and all its streams. s.mu is held.
func (s *session) drop(code wire.Code, message string) {
	s.dropLinks(code, message)
	s.w.streams.dropped(s.id, code, message)
	s.retireActivation()
	s.act, s.stale, s.held = nil, false, nil
	s.ringer.stop()
	s.refuseCalls()
	if s.running != nil {
		for _, r := range s.running.reqs {
			r.caller.leave(errNotServed)
		}
	}
	if !s.busy {
		s.retire()
	}
}

// retireActivation keeps the record of what the activation served.
func (s *session) retireActivation() {
	if s.act != nil {
		s.w.served.add(s.act.served(s.id))
	}
}

// dropLinks ends all streams. Their detachment is the log's business: the
// attachments stay on record until a Detach, an Attach or a change of owner.
func (s *session) dropLinks(code wire.Code, message string) {
	for q := range s.clients() {
		s.remove(q.att.name)
		if q.att.listens && code == wire.Code_MOVED {
			s.w.sendAfter(q.att, message)
			continue
		}
		q.att.link.Bye(code, message)
	}
	s.w.streams.cut(s.id, "", code, message)
	s.held = nil
}

// sendAllPushes sends each client what it has not been sent: pushes are the session's, not
// those of the client whose call made them. s.mu is held.
func (s *session) sendAllPushes() {
	for q := range s.clients() {
		if q.att.listens && s.act.offered == s.act.next {
			return // a write without a push does not visit thousands
		}
		s.sendPushes(q.att)
	}
	s.act.offered = s.act.next
}

// sendPushes sends what the attachment has not been sent. A client that does not keep up gets
// nothing more until it has acknowledged what is on its way. By then the outbox may have
// dropped pushes, and the client notices the gap. s.mu is held.
func (s *session) sendPushes(att *attachment) {
	out := s.act.outbox
	if n := s.act.next - 1 - min(att.sent, s.act.next-1); n < uint64(len(out)) {
		out = out[uint64(len(out))-n:] // at most so many are new to the client
	}
	for _, p := range out {
		if p.GetSeq() > att.sent {
			if att.heard >= att.sent { // nothing is on its way
				att.heard = p.GetSeq() - 1
			}
			if p.GetSeq() > att.heard+wire.OutboxMax {
				return
			}
			att.sent = p.GetSeq()
			_ = att.link.Send(s.act.pushFrame(p))
		}
	}
}
