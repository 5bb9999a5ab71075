package worker

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// The runs of a followed query come one after another, each on the activation's latest version. A reply is sent only when
// the lease or the leader has confirmed this owner, as for any query. So a client never gets an older reply after a newer
// one, not even from a former owner.

const (
	// followedInterval is the least time between two runs of a followed query. It is also the longest time for which a run
	// keeps its turn, so that a handler that waits does not stop other followed queries.
	followedInterval = 50 * time.Millisecond
	// A run without a result, or with an unexpected error, is repeated even if the session does not change. The pause
	// doubles from the first of these times to the second.
	followedRetryMin = 100 * time.Millisecond
	followedRetryMax = 15 * time.Second
	// followedAppPatience is how long a followed query waits for an app before its client gets NO_APP.
	followedAppPatience = 5 * time.Second
	// followedSeqFlag keeps the idempotency keys of followed queries apart from those of their client's requests.
	followedSeqFlag = 1 << 63
)

// followedStep says when a followed query runs next.
type followedStep struct {
	changed <-chan struct{} // the run waits until this is closed; nil if it need not
	retries bool            // the wait for changed ends after the pause for a retry
	pause   time.Duration   // the least time until the run, if that exceeds followedInterval
}

// followedResult is the result of an attempt to run a followed query.
type followedResult struct {
	reply *wire.FollowedReply // nil if the query has not run, or has no outcome
	owner *wire.Owner         // the incarnation whose state the run has read
	next  followedStep
}

// serve runs the query whenever that is due, until the subscription ends.
func (f *followedQuery) serve() {
	clock := f.s.w.cfg.Clock
	var retryPause time.Duration
	var triedSince time.Duration // when the first of the runs began that have failed in a row
	for f.awaitWindow() && f.att.awaitRate(f.ctx) == nil {
		if retryPause == 0 {
			triedSince = clock.Now()
		}
		next := f.runOnce(clock.Now()-triedSince >= followedAppPatience)
		if env.Sleep(f.ctx, clock, max(next.pause, followedInterval)) != nil {
			return
		}
		switch {
		case next.changed == nil:
		case next.retries:
			retryPause = min(max(2*retryPause, followedRetryMin), followedRetryMax)
			_, _ = env.SleepUnlessWoken(f.ctx, clock, retryPause, next.changed) // awaitWindow notices the end
		default:
			retryPause = 0
			select {
			case <-next.changed:
			case <-f.ctx.Done():
			}
		}
	}
}

// awaitWindow waits until the client has acknowledged enough replies. It reports false if the subscription has ended.
func (f *followedQuery) awaitWindow() bool {
	for f.ctx.Err() == nil {
		f.s.mu.Lock()
		mayRun := f.mayRun()
		f.s.mu.Unlock()
		if mayRun {
			return true
		}
		select {
		case <-f.wake:
		case <-f.ctx.Done():
		}
	}
	return false
}

// takeTurn waits for the user's turn, and then for one of the session's. The turns end when the returned function is
// called, or after followedInterval. takeTurn reports false if the subscription has ended.
func (f *followedQuery) takeTurn() (end func(), ok bool) {
	select {
	case f.user.turn <- struct{}{}:
	case <-f.ctx.Done():
		return nil, false
	}
	select {
	case f.turns <- struct{}{}:
	case <-f.ctx.Done():
		<-f.user.turn
		return nil, false
	}
	release := sync.OnceFunc(func() {
		<-f.turns
		<-f.user.turn
	})
	timer := f.s.w.cfg.Clock.AfterFunc(followedInterval, release)
	return func() {
		timer.Stop()
		release()
	}, true
}

// runOnce runs the query, and sends its reply if the client has another. The boolean makes the lack of an app a reply.
func (f *followedQuery) runOnce(reportsNoApp bool) followedStep {
	result := f.obtainResult()
	reply, next := result.reply, result.next
	if reply.GetCode() == wire.Code_NO_APP && !reportsNoApp {
		reply = nil
	}
	if reply != nil && f.isNew(reply) && !f.confirm(result.owner) {
		reply = nil
	}

	f.s.mu.Lock()
	defer f.s.mu.Unlock()
	switch {
	case f.ctx.Err() != nil:
		return next
	case reply == nil, f.att.awaitsAnswer:
	case !f.isNew(reply):
		f.s.w.counters.add(FollowUnchanged)
	case !f.maySend():
		f.block()
		return followedStep{}
	default:
		f.send(reply)
	}
	f.unblock()
	next.retries = !isSettled(reply)
	return next
}

// isSettled reports whether a reply, which may be nil, stands until the session changes.
func isSettled(reply *wire.FollowedReply) bool {
	return reply != nil && (reply.Code == wire.Code_OK || reply.Code == wire.Code_APPLICATION_ERROR)
}

// runsFollowedQueries reports whether followed queries may read the activation now. s.mu is held.
func (s *session) runsFollowedQueries() bool {
	return s.service() == serviceServing && !s.upgrade.isPending(s)
}

// isNew reports whether a reply must be sent.
func (f *followedQuery) isNew(reply *wire.FollowedReply) bool {
	return reply.Last || !bytes.Equal(reply.Hash, f.hash)
}

// bind prepares a run on the activation's present state. It returns no read if the query cannot run now.
//
// Unlike a request, the run does not wait for a commit in flight: the result of that commit causes the next run.
func (f *followedQuery) bind() (*read, followedStep) {
	s, att := f.s, f.att
	s.mu.Lock()
	defer s.mu.Unlock()
	if f.ctx.Err() != nil {
		return nil, followedStep{}
	}
	next := followedStep{changed: s.followed.nextChange()}
	if !s.runsFollowedQueries() || att.awaitsAnswer {
		return nil, next
	}
	r := &request{
		client:     att.client,
		seq:        f.req.GetId() | followedSeqFlag,
		again:      true, // the query may have crashed a former owner
		method:     f.req.GetMethod(),
		payload:    bytes.Clone(f.req.GetPayload()), // the handler may modify it
		permission: att.handlerPermission(),
		tab:        att.authenticatedTab(),
		att:        att,
	}
	d := s.w.demandOfQuery(s.id, r, att.grant.Key())
	d.inProcess = s.w.mayCrashNode(r)
	if wait, _ := s.w.shedder.check(d); wait > 0 {
		return nil, followedStep{pause: wait}
	}
	c, ok := s.readContents(true)
	if !ok {
		s.startQueriesAfterResult(s.queues[att.name])
		return nil, next
	}
	rd := s.bindClientQuery(r, c)
	rd.isFollowed = true
	return rd, next
}

// runHandler runs the query's handler, and returns its outcome. It returns nil if the run has none.
func (f *followedQuery) runHandler(rd *read) *wire.FollowedReply {
	s, r := f.s, rd.req
	defer context.AfterFunc(f.ctx, func() { r.caller.abandon(errGaveUp) })()
	began := s.w.cfg.Clock.Now()
	payload, err := rd.runHandler()
	r.caller.markHandlerReturned(0)
	if err == handler.ErrNeedsUpgrade {
		s.requestUpgrade()
		return nil
	}
	if rd.interruption(err) != nil || f.ctx.Err() != nil {
		return nil
	}
	reply := &wire.FollowedReply{Id: f.req.GetId()}
	reply.Payload, reply.Code, reply.Message = rd.outcome(payload, err)
	rd.recordRun(s.w.cfg.Clock.Now()-began, reply.Payload, reply.Code)
	f.att.chargeRun(len(r.payload) + len(reply.Payload))
	if f.att.conceals(reply.Code) { // before the hash, with which a user could test guesses
		reply.Message = concealedText
	}
	reply.Hash = hashReply(reply)
	reply.Last = reply.Code == wire.Code_APP_CRASHED || r.crashes // another run might crash a process again
	return reply
}

func hashReply(reply *wire.FollowedReply) []byte {
	h := sha256.New()
	_, _ = fmt.Fprintf(h, "%d %q", reply.Code, reply.Message) // a hash accepts all writes
	_, _ = h.Write(reply.Payload)
	return h.Sum(nil)[:wire.ReplyHashBytes]
}

// confirm reports whether the version that a run has read was the session's latest when it was taken. The session was
// served here and not frozen then, so that holds unless this incarnation had been fenced.
func (f *followedQuery) confirm(owner *wire.Owner) bool {
	if _, ok := f.s.w.leaseLeft(owner.GetIncarnation()); ok {
		return true
	}
	_, ok := f.s.w.proposeMarker(f.ctx, owner)
	return ok
}

// send sends a new reply, and ends the subscription if that is its last. The session's mutex is held.
func (f *followedQuery) send(reply *wire.FollowedReply) {
	_ = f.att.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_FollowedReply{FollowedReply: reply}})
	f.s.w.counters.add(FollowSent)
	f.hash = reply.Hash
	f.unackedBytes = len(reply.Hash) + len(reply.Message) + len(reply.Payload)
	f.att.following.unackedBytes += f.unackedBytes
	if reply.Last {
		f.end()
	}
}
