package worker

import (
	"context"
	"crypto/sha256"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Followers share the reply of a run whose handler was given no caller. That is a fact about the run
// (handler.View.IsShared), not about the method's name, so it also holds while apps disagree during a deploy.

// sharedPatience is how long followers wait for another follower's run, which may be queued behind other work of its user.
const sharedPatience = time.Second

// shareKey is equal for followers that may share a reply. It has the permission, because that alone decides whether an
// attached client may use a method.
type shareKey struct {
	method     string
	input      [sha256.Size]byte
	permission wire.Permission
}

// share is where the followers with one key meet between two changes of their session. Its result is of a run that began
// after the first of these changes, so it is not older than any reply that they have. The session's mutex guards it.
type share struct {
	// ran is closed when the run that the followers wait for has ended, or is late. It is nil if there is no such run.
	ran    <-chan struct{}
	result followedResult
	payer  *followedQuery // the follower whose memory the result counts as; nil without a result
}

// obtainResult returns the result of another follower's run if it can, and otherwise runs the query.
func (f *followedQuery) obtainResult() followedResult {
	sh, othersRun, endWait := f.joinShare()
	if endWait != nil {
		defer endWait()
		defer f.s.w.cfg.Clock.AfterFunc(sharedPatience, endWait).Stop()
	} else if othersRun != nil {
		<-othersRun
	}
	if result, ok := f.takeShared(sh); ok {
		return result
	}
	endTurn, ok := f.takeTurn()
	if !ok {
		return followedResult{}
	}
	defer endTurn()
	if result, ok := f.takeShared(sh); ok {
		return result
	}
	rd, next := f.bind()
	if rd == nil {
		return followedResult{next: next}
	}
	result := followedResult{reply: f.runHandler(rd), owner: rd.act.owner, next: next}
	f.wasShared = rd.view.IsShared && isSettled(result.reply) && rd.req.permission == f.key.permission
	if f.wasShared {
		f.offer(sh, result)
	}
	return result
}

// joinShare returns the query's share for the session's present state, and the run to wait for, if there is one. If the
// others are to wait for this follower instead, it returns the function that ends their wait.
func (f *followedQuery) joinShare() (sh *share, othersRun <-chan struct{}, endWait func()) {
	s := f.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if f.ctx.Err() != nil || !s.runsFollowedQueries() {
		return &share{}, nil, nil
	}
	if s.followed.shares == nil {
		s.followed.shares = map[shareKey]*share{}
	}
	if sh = s.followed.shares[f.key]; sh == nil {
		sh = &share{}
		s.followed.shares[f.key] = sh
	}
	if sh.payer != f {
		f.payForShare(0)
	}
	if sh.ran != nil || !f.wasShared {
		return sh, sh.ran, nil
	}
	running, endWait := context.WithCancel(f.ctx)
	sh.ran = running.Done()
	return sh, nil, endWait
}

// takeShared returns the share's result, if it has one. That costs the client's rate as much as a run.
func (f *followedQuery) takeShared(sh *share) (followedResult, bool) {
	f.s.mu.Lock()
	result := sh.result
	f.s.mu.Unlock()
	r := result.reply
	if r == nil {
		return result, false
	}
	f.wasShared = true
	f.att.chargeRun(len(f.req.GetPayload()) + len(r.Payload))
	result.reply = &wire.FollowedReply{Id: f.req.GetId(), Code: r.Code, Message: r.Message, Payload: r.Payload, Hash: r.Hash}
	return result, true
}

// offer gives a share its result, unless it has one.
func (f *followedQuery) offer(sh *share, result followedResult) {
	f.s.mu.Lock()
	defer f.s.mu.Unlock()
	if sh.payer == nil && f.ctx.Err() == nil {
		sh.result, sh.payer = result, f
		f.payForShare(len(result.reply.Message) + len(result.reply.Payload))
	}
}

// payForShare sets the size of the shared reply that counts as this client's memory (P9). The session's mutex is held.
func (f *followedQuery) payForShare(bytes int) {
	if bytes != f.sharedBytes {
		f.att.link.CountMemory(bytes - f.sharedBytes)
		f.sharedBytes = bytes
	}
}
