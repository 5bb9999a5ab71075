package worker

import (
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// The requests of a batch share a commit, so each reply waits for the handlers behind it. That must not take long. After
// batchTime a batch commits early: it begins no further handler, and the session's other callers get their turn. If a
// handler is still running then, the Writes before it commit without it.

// batchTime is how long a batch may run handlers before it stops to commit what it has. It is long compared with a
// commit, so batches of fast handlers are not split.
const batchTime = 25 * time.Millisecond

// batchCutoff tracks whether a batch's handlers have run for longer than batchTime. From then on the batch starts no
// further handler, and its finished Writes are committed early.
type batchCutoff struct {
	isReached atomic.Bool
	// The session's mutex guards the other fields.
	timer env.Timer // fires after batchTime; nil if the batch has only one request
	early *earlyCommit
}

// earlyCommit is the commit of a batch's finished requests while a slow handler of the same batch still runs, so that
// their replies need not wait for it.
type earlyCommit struct {
	requests   int           // how many requests, from the start of the batch, it covers
	done       chan struct{} // closed when their results have been handled
	tookEffect bool
}

// batchPrefix holds the commands and trace spans of the requests that precede a running handler in its batch. It is
// immutable, so they can be proposed while that handler runs.
type batchPrefix struct {
	cmds  []*wire.Command
	spans requestSpans
}

// startClock starts the timer that cuts the batch short after batchTime. A batch of one request needs no timer. s.mu is
// held.
func (b *batch) startClock() {
	if len(b.reqs) > 1 {
		b.cutoff.timer = b.s.w.cfg.Clock.AfterFunc(batchTime, b.beginEarlyCommit)
	}
}

// beginEarlyCommit runs when a batch has taken batchTime, concurrently with the batch's handlers. It keeps further
// handlers from starting, and commits the Writes that precede the running handler. It sets isReached before it looks for
// that handler, so that no other handler starts after the one that it finds.
func (b *batch) beginEarlyCommit() {
	s := b.s
	s.mu.Lock()
	defer s.mu.Unlock()
	b.cutoff.isReached.Store(true)
	switch run := b.current.Load(); {
	case s.running != b || s.act != b.act:
	case run == nil: // the actor may be reading the activation for a last handler
		b.startClock()
	case len(run.before.cmds) > 0:
		b.commitEarly(run)
	}
}

// commitEarly proposes the Writes of a batch that precede a slow handler, while that handler still runs. Their results
// may change the activation, because the handler reads a snapshot. The actor proposes nothing until it has these
// results, so still at most one batch of commands is in flight (H1). s.mu is held.
func (b *batch) commitEarly(run *handlerRun) {
	s, n := b.s, len(run.before.cmds)
	if r := b.state.replica; r != nil && s.w.appliedIndex() >= r.base {
		_ = r.take() // before the replica is ahead of that version; after an error the run has no outcome
	}
	head := &batch{s: s, act: b.act, reqs: b.reqs[:n], cmds: run.before.cmds[:n:n], spans: run.before.spans}
	early := &earlyCommit{requests: n, done: make(chan struct{})}
	b.cutoff.early = early
	head.propose(func(res []*wire.Result, err error) {
		early.tookEffect = head.settle(res, err)
		s.answerListsEarly(run.req)
		close(early.done)
	})
}

// stopClock stops the batch's timer after the handlers have returned. If the first requests were committed early, it
// waits for their results and removes them from the batch. If one of them had no effect, it also discards the last
// handler's Write, and that handler runs again. s.mu is held, except during the wait.
func (b *batch) stopClock() {
	s, early := b.s, b.cutoff.early
	if t := b.cutoff.timer; t != nil {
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
