package worker

import (
	"slices"
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

const (
	// batchRequestsMax bounds the requests in a batch. Larger batches amortize
	// more, and waste more work when a request is refused.
	batchRequestsMax = 32
	// The log takes proposals of up to 4 MiB. A batch ends once it has batchBytesMax, so that one more
	// handler's effects always fit; see handler.EffectBytesMax.
	batchBytesMax = 512 << 10
)

// batch holds requests of one source that run in order, each on top of the writes of the
// earlier requests, and are proposed together. If the log refuses a request, it
// must also refuse all that may have seen its writes. So all Writes but
// the first set Write.Follows.
type batch struct {
	s    *session
	act  *activation
	reqs []*request
	// refusal, if set, is the reply to all requests for the application, whose handlers do not run.
	refusal *wire.Error

	// The following fields are set while the handlers run.
	state version
	over  *handler.Overlay
	cmds  []*wire.Command // of the first requests
	err   error           // if set, why the request after those has no command
	bytes int             // of cmds, approximately
	// listBytes is the size of the replies to nodes; see listReplyBytes.
	listBytes int

	interrupt   chan struct{} // see handler.Tx.Interrupted
	interrupted bool
	current     atomic.Pointer[handlerRun] // nil unless a handler is running
	spans       requestSpans
	overtime    overtime
}

// takeNextBatch returns the next batch to run, or nil. The upgrade hook comes first, then join and leave hooks, so
// that a member's join precedes its calls. All other sources take turns. s.mu is held.
func (s *session) takeNextBatch() *batch {
	if s.act == nil {
		s.refuseNodeCalls()
		return nil
	}
	began := s.w.cfg.Clock.Now()
	if !s.isReady(wholeSession{}) {
		return nil
	}
	b, sources := &batch{s: s, act: s.act}, s.w.sources
	s.upgrade.forgetIfAppsChanged(s)
	if s.upgrade.isNeeded(s) {
		s.upgrade.offer(b)
	} else {
		presenceSource{}.offer(b)
		for i := 0; i < len(sources) && len(b.reqs) == 0; i++ {
			s.turn = (s.turn + 1) % len(sources)
			sources[s.turn].offer(b)
		}
	}
	if len(b.reqs) == 0 {
		s.forgetRetries(began)
		s.deactivateIfIdle()
		return nil
	}
	return b
}

// hasWork reports whether takeNextBatch might do anything in an active session. s.mu is held.
func (s *session) hasWork() bool {
	return len(s.retries) > 0 || len(s.act.numbers) == 0 || s.upgrade.isNeeded(s) || presenceSource{}.hasWork(s) ||
		slices.ContainsFunc(s.w.sources, func(src workSource) bool { return src.hasWork(s) })
}

// add appends a request whose work, lane and policy are set. It reports false, and does nothing, if the batch is
// full or the request's lane is paused. s.mu is held.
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

// bindState gives the batch the state on which it runs. If the replica is ahead or far behind, it settles the batch
// instead, and reports false. s.mu is held.
func (b *batch) bindState() bool {
	switch c, ok := b.s.readContents(false); {
	case !ok:
		b.s.stale = true
		b.settle(nil, nil)
	case b.act.isFarAheadOfReplica():
		c.close()
		b.settle(nil, errReplicaLags)
	default:
		if b.act.allKeys != nil && len(b.reqs) > 1 { // the activation may advance during a handler; see overtime.go
			c.Ordered = b.act.allKeys.snapshot()
		}
		b.state = b.act.versionWith(c)
		return true
	}
	return false
}

// runHandlers runs the requests in order and builds their commands, until the batch is full, is in overtime, a
// request has no command, or a handler has expelled a user. The session's mutex is not held.
func (b *batch) runHandlers() {
	b.over = handler.NewOverlay(b.s.w.app, &b.state, b.act.label)
	for _, r := range b.reqs {
		if b.bytes >= batchBytesMax || b.listBytes > listReplyBytes || len(b.cmds) > 0 && b.overtime.hasBegun.Load() {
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
		if len(w.GetExpel()) > 0 {
			return // a later request may be of that user
		}
	}
}

// addWrite completes a request's Write, and appends it to the commands. The log accepts it only on top of the state
// that its handler saw.
func (b *batch) addWrite(r *request, w *wire.Write) {
	w.Session, w.Epoch, w.Owner = b.s.id, b.act.epoch, b.act.owner
	if w.Origin == nil {
		w.Origin = &wire.Write_Hook{Hook: &wire.HookOrigin{}}
	}
	if w.Follows = len(b.cmds) > 0; !w.Follows {
		w.Seen = b.act.change
	}
	r.reply, r.label = w.Reply, b.over.Label()
	if !r.policy.hasCaller {
		w.Reply = nil
	}
	w.Digest = wire.Digest(w)
	written := handler.EffectBytes(w)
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
		if b.overtime.hasBegun.Load() {
			s.answerListsEarly(nil)
		}
		s.settleRoom()
		if !s.isIdle() {
			s.w.spawn(s.runActor)
			return
		}
		s.enter(actorResting)
		s.removeIfIdle()
	})
}

// propose proposes the batch's commands, and calls done under the session's mutex, on the worker's reply executor.
// s.mu is held.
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

// propose submits commands to the log and updates the stall detector.
func (w *Worker) propose(cmds []*wire.Command, done func([]*wire.Result, error)) {
	w.progress.beginProposal(w.cfg.Clock.Now())
	w.cfg.Log.Propose(cmds, func(res []*wire.Result, err error) {
		w.progress.endProposal(w.cfg.Clock.Now(), err == nil)
		if err == nil {
			w.lastResults.record(cmds, res)
		}
		done(res, err)
	})
}
