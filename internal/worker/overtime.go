package worker

import (
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// The requests of a batch share a commit, so each reply waits for the handlers behind it. That must not take long. After
// batchTime a batch is in overtime: it begins no further handler, and the session's other callers get their turn. If a
// handler is still running then, the Writes before it commit without it.

// batchTime is long compared with a commit, so batches of fast handlers stay whole.
const batchTime = 25 * time.Millisecond

// overtime is the state of a batch's clock.
type overtime struct {
	hasBegun atomic.Bool
	// The session's mutex guards the other fields.
	timer env.Timer // nil for a single request
	early *earlyCommit
}

// earlyCommit is the commit of a batch's first requests, while the handler of the next one runs.
type earlyCommit struct {
	requests   int
	done       chan struct{} // closed when they are settled
	tookEffect bool
}

// batchPrefix is the part of a batch that precedes a handler. It is immutable.
type batchPrefix struct {
	cmds  []*wire.Command
	spans requestSpans
}

// startClock makes the batch's overtime begin after batchTime. s.mu is held.
func (b *batch) startClock() {
	if len(b.reqs) > 1 {
		b.overtime.timer = b.s.w.cfg.Clock.AfterFunc(batchTime, b.beginOvertime)
	}
}

// beginOvertime is called by the batch's timer, concurrently with the batch's handlers. It sets hasBegun before it looks
// for a running handler, so that no further handler of the batch starts after the one that it finds.
func (b *batch) beginOvertime() {
	s := b.s
	s.mu.Lock()
	defer s.mu.Unlock()
	b.overtime.hasBegun.Store(true)
	switch run := b.current.Load(); {
	case s.running != b || s.act != b.act:
	case run == nil: // the actor may be reading the activation for a last handler
		b.startClock()
	case len(run.before.cmds) > 0:
		b.commitEarly(run)
	}
}

// commitEarly commits the Writes that precede a running handler. The activation may advance, because that handler reads a
// version of it. The actor waits for the results, so still at most one batch of commands is in flight (H1). s.mu is held.
func (b *batch) commitEarly(run *handlerRun) {
	s, n := b.s, len(run.before.cmds)
	if r := b.state.replica; r != nil && s.w.appliedIndex() >= r.base {
		_ = r.take() // before the replica is ahead of that version; after an error the run has no outcome
	}
	head := &batch{s: s, act: b.act, reqs: b.reqs[:n], cmds: run.before.cmds[:n:n], spans: run.before.spans}
	early := &earlyCommit{requests: n, done: make(chan struct{})}
	b.overtime.early = early
	head.propose(func(res []*wire.Result, err error) {
		early.tookEffect = head.settle(res, err)
		s.answerListsEarly(run.req)
		close(early.done)
	})
}

// stopClock is called when the handlers have returned. It waits for an early commit, and removes its requests from the batch. s.mu is
// held, except during that wait.
func (b *batch) stopClock() {
	s, early := b.s, b.overtime.early
	if t := b.overtime.timer; t != nil {
		t.Stop()
	}
	if early == nil {
		return
	}
	s.mu.Unlock()
	<-early.done
	s.mu.Lock()
	n := early.requests
	b.reqs, b.cmds, b.spans = b.reqs[n:], b.cmds[n:], b.spans.after(n)
	switch {
	case !early.tookEffect || s.act != b.act || s.stale: // the last handler has seen other state than the row's
		b.cmds = nil
		if b.err != errNotServed {
			b.err = nil
		}
	case len(b.cmds) > 0:
		w := b.cmds[0].GetWrite()
		w.Follows, w.Seen = false, b.act.change
	}
}
