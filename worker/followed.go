package worker

import (
	"context"
	"crypto/sha256"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// A followed query is a subscription of one attachment: the owner runs the query again after the session has changed, and
// sends the reply if it differs from the client's. Neither the log nor the actor knows of it. It ends with its attachment,
// and the client follows the query again at the next one. This file keeps the subscriptions, and followed_run.go runs them.

const (
	// The numbers of queries that one attachment, one user and all users may follow in a session.
	followedByClientMax = 64
	followedByUserMax   = 1024
	followedMax         = 16384
	// followedRunsMax is how many followed queries of a session run at once. Only one of them is of each user. So a change
	// with thousands of followers puts only a few runs in front of the next call or query.
	followedRunsMax = 16
	// followedWindowBytes is the size of unacknowledged replies at which an attachment gets no further reply.
	followedWindowBytes = 256 << 10
)

// followedQueries is what the followed queries of a session share. The session's mutex guards it.
type followedQueries struct {
	count int
	users map[wire.CallerKey]*followingUser
	turns chan struct{} // has an element for each run; its capacity is followedRunsMax
	// changed is closed at the session's next change. It is nil if no query has run since the last one, so a commit costs
	// the same with any number of followers.
	changed chan struct{}
	// shares is dropped at each change. It has at most one element for each followed query.
	shares map[shareKey]*share
}

// followingUser is a user, or an anonymous address, that follows queries of a session.
type followingUser struct {
	count int
	turn  chan struct{} // has an element while one of the user's queries runs
}

// followingClient holds the followed queries of one attachment. The session's mutex guards it.
type followingClient struct {
	queries      map[uint64]*followedQuery
	unackedBytes int
	// blocked lists the queries whose new reply was dropped because the window was full, oldest first. Only the first may
	// send, so that a query that changes often cannot starve the others.
	blocked []*followedQuery
}

// followedQuery is one subscription. Its goroutine runs serve.
type followedQuery struct {
	s     *session
	att   *attachment
	req   *wire.Follow
	key   shareKey
	user  *followingUser
	turns chan struct{} // see followedQueries.turns
	// ctx ends with the subscription, and only while the session's mutex is held or the worker closes.
	ctx    context.Context
	cancel context.CancelFunc
	wake   chan struct{} // has capacity 1, and signals that mayRun may have changed

	// Only the query's goroutine uses these two.
	hash      []byte // of the client's reply
	wasShared bool   // the last reply could be shared, so the next is worth waiting for

	sharedBytes int // see payForShare
	// unackedBytes is the size of the reply that the client has yet to acknowledge, or 0. The session's mutex guards it.
	unackedBytes int
}

// FollowedQueries returns the number of queries that clients follow in the worker's sessions.
func (w *Worker) FollowedQueries() int { return int(w.followed.Load()) }

// noteChange makes the session's followed queries run again. s.mu is held.
func (s *session) noteChange() {
	s.scheduleReview()
	s.rerunFollowedQueries()
}

func (s *session) rerunFollowedQueries() {
	all := s.followed
	if all == nil {
		return
	}
	all.shares = nil
	if all.changed != nil {
		close(all.changed)
		all.changed = nil
	}
}

// nextChange returns a channel that is closed at the next call of noteChange.
func (all *followedQueries) nextChange() <-chan struct{} {
	if all.changed == nil {
		all.changed = make(chan struct{})
	}
	return all.changed
}

// handleFollow begins a subscription, or refuses it. s.mu is held.
func (s *session) handleFollow(att *attachment, req *wire.Follow) {
	if att.isDisconnected || att.isJoining() { // a client that has yet to join has got no Attached, and must not follow
		return
	}
	if att.following.find(req.GetId()) != nil {
		s.disconnectClient(att, wire.Errorf(wire.Code_BAD_REQUEST, "the stream follows a query with the id %d already", req.GetId()))
		return
	}
	if why := s.checkFollowLimits(att); why != nil {
		refusal := &wire.FollowedReply{Id: req.GetId(), Code: why.Code, Message: why.Message, Last: true}
		_ = att.link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_FollowedReply{FollowedReply: refusal}})
		s.w.counters.add(FollowRefused)
		return
	}
	s.w.spawn(s.addFollowed(att, req).serve)
}

// checkFollowLimits returns TOO_MANY if an attachment may follow no further query, and otherwise nil. s.mu is held.
func (s *session) checkFollowLimits(att *attachment) *wire.Error {
	tooMany := func(who string, limit int) *wire.Error {
		return wire.Errorf(wire.Code_TOO_MANY, "%s may follow at most %d queries of a session: stop following another first", who, limit)
	}
	if s.followed == nil {
		return nil
	}
	switch user := s.followed.users[att.grant.Key()]; {
	case att.following != nil && len(att.following.queries) >= followedByClientMax:
		return tooMany("a client", followedByClientMax)
	case user != nil && user.count >= followedByUserMax:
		return tooMany("a user", followedByUserMax)
	case s.followed.count >= followedMax:
		return tooMany("all users together", followedMax)
	}
	return nil
}

// addFollowed records a new subscription. s.mu is held.
func (s *session) addFollowed(att *attachment, req *wire.Follow) *followedQuery {
	if s.followed == nil {
		s.followed = &followedQueries{users: map[wire.CallerKey]*followingUser{}, turns: make(chan struct{}, followedRunsMax)}
	}
	if att.following == nil {
		att.following = &followingClient{queries: map[uint64]*followedQuery{}}
	}
	user := s.followed.users[att.grant.Key()]
	if user == nil {
		user = &followingUser{turn: make(chan struct{}, 1)}
		s.followed.users[att.grant.Key()] = user
	}
	f := &followedQuery{s: s, att: att, req: req, user: user, turns: s.followed.turns, wake: make(chan struct{}, 1), hash: req.GetHash()}
	f.key = shareKey{req.GetMethod(), sha256.Sum256(req.GetPayload()), att.handlerPermission()}
	f.ctx, f.cancel = context.WithCancel(s.w.ctx)
	att.following.queries[req.GetId()] = f
	user.count++
	s.followed.count++
	s.w.followed.Add(1)
	att.link.CountMemory(f.heldBytes())
	return f
}

func (f *followedQuery) heldBytes() int {
	return heldQueryBytes + len(f.req.GetMethod()) + len(f.req.GetPayload())
}

// end ends the subscription, and cancels its running handler. It must be called once. The session's mutex is held.
func (f *followedQuery) end() {
	s := f.s
	f.cancel()
	f.acknowledge()
	f.unblock()
	f.payForShare(0)
	delete(s.followed.shares, f.key)
	delete(f.att.following.queries, f.req.GetId())
	if f.user.count--; f.user.count == 0 {
		delete(s.followed.users, f.att.grant.Key())
	}
	if s.followed.count--; s.followed.count == 0 {
		s.followed = nil
	}
	s.w.followed.Add(-1)
	f.att.link.CountMemory(-f.heldBytes())
}

// find returns the subscription with an id, or nil. c may be nil.
func (c *followingClient) find(id uint64) *followedQuery {
	if c == nil {
		return nil
	}
	return c.queries[id]
}

// endAll ends all subscriptions of an attachment. c may be nil.
func (c *followingClient) endAll() {
	if c == nil {
		return
	}
	c.blocked = nil
	for _, f := range c.queries {
		f.end()
	}
}

// handleAck handles a client's FollowAck. It ignores one for a subscription that has ended. c may be nil.
func (c *followingClient) handleAck(ack *wire.FollowAck) {
	switch f := c.find(ack.GetId()); {
	case f == nil:
	case ack.GetLeave():
		f.end()
	default:
		f.acknowledge()
	}
}

// acknowledge records that the client has the query's last reply. The session's mutex is held.
func (f *followedQuery) acknowledge() {
	c := f.att.following
	c.unackedBytes -= f.unackedBytes
	f.unackedBytes = 0
	f.signal()
	c.wakeFirstBlocked()
}

// mayRun reports whether a run could send its reply, as far as is known before the run. The session's mutex is held.
func (f *followedQuery) mayRun() bool {
	return f.unackedBytes == 0 && (f.maySend() || !slices.Contains(f.att.following.blocked, f))
}

// maySend reports whether the attachment's window admits a reply of this query. The session's mutex is held.
func (f *followedQuery) maySend() bool {
	c := f.att.following
	return c.unackedBytes < followedWindowBytes && (len(c.blocked) == 0 || c.blocked[0] == f)
}

// block makes the query wait for the window, behind the queries that wait already. The session's mutex is held.
func (f *followedQuery) block() {
	if c := f.att.following; !slices.Contains(c.blocked, f) {
		c.blocked = append(c.blocked, f)
	}
}

// unblock gives up the query's place among those that wait for the window, if it has one. The session's mutex is held.
func (f *followedQuery) unblock() {
	c := f.att.following
	if i := slices.Index(c.blocked, f); i >= 0 {
		c.blocked = slices.Delete(c.blocked, i, i+1)
		c.wakeFirstBlocked()
	}
}

func (c *followingClient) wakeFirstBlocked() {
	if len(c.blocked) > 0 {
		c.blocked[0].signal()
	}
}

func (f *followedQuery) signal() {
	select {
	case f.wake <- struct{}{}:
	default:
	}
}
