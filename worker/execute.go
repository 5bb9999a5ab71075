package worker

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

const (
	// batchRequestsMax bounds the requests in a batch. Larger batches amortize
	// more, and waste more work when a request is refused.
	batchRequestsMax = 32
	// batchBytesMax is the size of Writes after which a batch runs no further handler. It is far enough below the log's
	// limit of 4 MiB for a proposal that the last handler's effects always fit; see handler.EffectBytesMax.
	batchBytesMax = 512 << 10
)

// batch holds requests of one session whose handlers run in order and whose Writes are proposed together. Each handler
// sees the changes of the handlers before it. So if the log refuses one Write, it must refuse the later ones too. For
// that purpose all Writes but the first set Write.Follows.
type batch struct {
	s    *session
	act  *activation
	reqs []*request
	// refusal, if set, is the error that the batch's calls get instead of a run of their handlers. It is set after the
	// session's upgrade has failed.
	refusal *wire.Error
	// ttlUS, if not 0, is the TTL of the session's type, to which the batch's Writes raise the session's.
	ttlUS uint64
	// hasJoinHook is set if users must join the session before their requests run.
	hasJoinHook bool
	// isClosing is set if a handler of an earlier batch has closed the session; see close.go.
	isClosing bool
	overQuota overQuota
	turnOf    string // the user of whose workTurns the batch holds one, if any

	// The following fields are set while the handlers run.
	state version
	over  *handler.Overlay // the uncommitted changes of the handlers that have run
	cmds  []*wire.Command  // cmds[i] is the command for reqs[i]; later requests may have none
	err   error            // why the request reqs[len(cmds)] has no command, or nil
	bytes int              // the approximate size of cmds
	// listBytes is the total size of the batch's replies to calls from nodes. The batch ends when it exceeds
	// listReplyBytes.
	listBytes int
	// attempt, if set, is the memory for the attempt of a task that the batch is about to begin.
	attempt *attemptMemory

	interrupt   chan struct{} // closed when a move has waited too long for the running handler
	interrupted bool
	current     atomic.Pointer[handlerRun] // nil unless a handler is running
	spans       requestSpans
	cutoff      batchCutoff
}

// takeNextBatch collects the requests that run next, or returns nil if there are none. A pending creation or
// upgrade of the session comes first. Join and leave hooks come next, so that a client's join precedes its calls. The other
// sources of work take turns. s.mu is held.
func (s *session) takeNextBatch() *batch {
	if s.act == nil {
		s.refuseNodeCalls()
		return nil
	}
	began := s.w.cfg.Clock.Now()
	if !s.isReady(wholeSessionLane{}) {
		return nil
	}
	b, sources := &batch{s: s, act: s.act, isClosing: s.act.closing, overQuota: s.overQuota}, s.w.sources
	s.upgrade.forgetIfAppsChanged(s)
	if s.act.isNew && s.w.canCreate(s.id) {
		s.upgrade.request(s)
	}
	switch {
	case s.upgrade.isNeeded(s):
		s.upgrade.offer(b)
	case s.mustFreeMemory():
		s.deactivateUnused()
		return nil
	case b.isClosing:
		b.offerWhileClosing()
	default:
		streamSource{}.offerUrgent(b)
		if len(b.reqs) == 0 {
			presenceSource{}.offer(b)
		}
		for i := 0; i < len(sources) && len(b.reqs) == 0; i++ {
			s.turn = (s.turn + 1) % len(sources)
			sources[s.turn].offer(b)
		}
	}
	if len(b.reqs) == 0 {
		s.forgetRetries(began)
		s.w.taskQueue.passTurn(s.id)
		s.deactivateIfIdle()
		return nil
	}
	b.ttlUS = s.longerTTL()
	b.hasJoinHook = s.rules().hasJoinHook && !b.isClosing
	return b
}

// hasWork reports whether takeNextBatch might find anything to do. The session must be active. s.mu is held.
func (s *session) hasWork() bool {
	return len(s.retries) > 0 || len(s.act.numbers) == 0 || s.upgrade.isNeeded(s) || presenceSource{}.hasWork(s) ||
		slices.ContainsFunc(s.w.sources, func(src workSource) bool { return src.hasWork(s) })
}

// add appends a request to the batch. It reports false, and does nothing, if the batch is full or if the request must
// still pause after an earlier failure. The caller has set the request's fields work, lane and policy. s.mu is held.
func (b *batch) add(r *request) bool {
	if len(b.reqs) == batchRequestsMax || !b.s.isReady(r.lane) {
		return false
	}
	r.running, r.refusal = true, nil
	if t := b.s.retries[r.lane]; t != nil && t.refusal.GetSeq() == r.seq {
		r.refusal = t.refusal
	}
	r.caller.resetForRerun()
	b.reqs = append(b.reqs, r)
	return true
}

// bindState sets b.state to the committed state that the batch's handlers will read. It reports false if the handlers
// cannot run, and has then dealt with the requests: if the local replica is ahead of the activation, they run after a
// rebuild, and if the replica is far behind, they are treated as in an overload. s.mu is held.
func (b *batch) bindState() bool {
	switch c, ok := b.s.readContents(false); {
	case !ok:
		b.s.handleReplicaAhead()
		b.settle(nil, nil)
	case b.act.isFarAheadOfReplica():
		c.close()
		b.settle(nil, errReplicaLags)
	default:
		if b.act.allKeys != nil && len(b.reqs) > 1 { // the activation may advance during a handler; see early_commit.go
			c.Ordered = b.act.allKeys.snapshot()
		}
		b.state = b.act.versionWith(c)
		return true
	}
	return false
}

// runHandlers runs the batch's handlers in order, and collects their commands. It stops early if the batch has grown
// too large or has taken too long, if a request yields no command, or if a handler has revoked a user's access. The
// remaining requests run in a later batch. The session's mutex is not held.
func (b *batch) runHandlers() {
	b.over = handler.NewOverlay(b.s.w.app, &b.state, b.act.label)
	for _, r := range b.reqs {
		isFull := b.bytes >= batchBytesMax || b.listBytes > listReplyBytes
		isLate := len(b.cmds) > 0 && b.cutoff.isReached.Load()
		if isFull || isLate {
			return
		}
		if r.cancel {
			b.cmds = append(b.cmds, &wire.Command{Kind: &wire.Command_Cancel{Cancel: &wire.Cancel{
				Session: b.s.id, Epoch: b.act.epoch, Owner: b.act.owner,
				Client: r.client, Seq: r.seq, Prev: r.prev, Ack: r.ack,
			}}})
			continue
		}
		w, err := r.work.run(b, r)
		if err != nil {
			if err != errNotFirst {
				b.err = err
			}
			return
		}
		b.addWrite(r, w)
		if len(w.GetExpel()) > 0 || w.GetDelivery().GetStays() {
			return // a later request may be of that user, or of that sender
		}
	}
}

// addWrite fills in the session, epoch and owner of a request's Write, and appends the Write to the batch's commands.
// It also records in the Write which state the handler saw, because the log must refuse the Write on any other state.
func (b *batch) addWrite(r *request, w *wire.Write) {
	w.Session, w.Epoch, w.Owner = b.s.id, b.act.epoch, b.act.owner
	w.TtlUs = cmp.Or(w.TtlUs, b.ttlUS)
	if w.Origin == nil {
		w.Origin = &wire.Write_Hook{Hook: &wire.HookOrigin{}}
	}
	if w.Follows = len(b.cmds) > 0; !w.Follows {
		w.Seen = b.act.change
	}
	r.reply, r.label = w.Reply, b.over.Label()
	if !r.policy.hasCaller {
		w.Reply = nil
		w.Close = w.Close || b.isClosing // so that a full quota does not keep a session from ending (S9)
	}
	b.nameUser(w, r)
	w.Digest = wire.Digest(w)
	written := handler.EffectBytes(w) + w.SharedBytes()
	b.s.w.chargeWrites(r, written)
	b.bytes += written + len(w.GetReply().GetPayload())
	c := &struct { // one allocation
		cmd  wire.Command
		kind wire.Command_Write
	}{}
	c.cmd.Kind, c.kind.Write = &c.kind, w
	b.cmds = append(b.cmds, &c.cmd)
}

// commitBatch proposes a batch's commands, and continues the actor after their results. s.mu is held.
func (s *session) commitBatch(b *batch) {
	s.enter(actorCommitting)
	b.propose(func(res []*wire.Result, err error) {
		s.enter(actorWorking)
		b.settle(res, err)
		if b.cutoff.isReached.Load() {
			s.answerListsEarly(nil)
		}
		s.settleRoom()
		s.countBatch(b)
		if !s.isIdle() {
			s.w.spawn(s.runActor)
			return
		}
		s.enter(actorResting)
		s.removeIfIdle()
	})
}

// propose submits the batch's commands to the log. When the log has answered, the callback runs under the session's
// mutex, on the goroutine that handles the results of all batches (Worker.replies). s.mu is held.
func (b *batch) propose(done func([]*wire.Result, error)) {
	s := b.s
	b.spans.startCommit(len(b.cmds))
	s.visible.begin(b.cmds)
	s.w.propose(b.cmds, func(res []*wire.Result, err error) {
		b.spans.endCommit(res, err)
		s.w.replies.add(s.w.spawn, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			done(res, err)
			s.endVisibleCommit()
		})
	})
}

// propose submits commands to the log, and calls the callback with their results, on a goroutine that must not block.
// It also notes how long the log takes to answer, which reveals an outage or an overload.
func (w *Worker) propose(cmds []*wire.Command, done func([]*wire.Result, error)) {
	w.progress.beginProposal(w.cfg.Clock.Now())
	place := w.shedder.log.Enter(len(cmds))
	w.cfg.Log.Propose(cmds, func(res []*wire.Result, err error) {
		w.shedder.log.Pass(place)
		w.progress.endProposal(w.cfg.Clock.Now(), err == nil)
		w.lastResults.record(cmds, res, err)
		done(res, err)
	})
}
