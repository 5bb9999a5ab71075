package app

import (
	"container/list"
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// An app runs the handlers of all users on one thread, in the order of their arrival. Two rules keep one user from
// monopolizing that thread (P9).
//
// First, users take turns. A turn is the permission to have one request at the app. A user has only a few turns at a
// time, and the node holds back the user's further requests. So a request waits behind at most a few requests of each
// other user, however many those users have sent. A turn ends with the request's result, or when the app has answered a
// ping that was sent after the request. The pong shows that the thread is free again, and that the handler only waits
// for something else, such as a database.
//
// Second, the time of handlers counts against their user's rate limit. Only the app can tell the time on its thread
// from time spent waiting, so the app reports that time. Each user has an allowance. Time beyond the allowance is
// charged at all nodes, and delays the user's next requests at the node where they arrive. A delay at the session's
// owner would hold up the session's other callers.

const (
	// turnsMax is how many requests of one user may occupy an app at the same time. The limit drops to one request
	// while the user has used up more than slowAfter of the allowance of the app's time.
	turnsMax  = 4
	slowAfter = 50 * time.Millisecond
	// turnTime is how long the node waits for a request's result before it pings the app. The pong shows that the
	// request no longer occupies the app's thread, so the user's next request may be sent.
	turnTime = 10 * time.Millisecond
	// callPatience is how long a call waits while earlier requests of the same user occupy the app. After that the call
	// is postponed, so that its session can serve other callers first.
	callPatience = 50 * time.Millisecond
	// allowance and refillDivisor define a token bucket for each user's time on an app's thread. The bucket holds
	// allowance, and refills by 1/refillDivisor of the elapsed time. Only time beyond the bucket counts against the
	// user's rate limit.
	allowance     = time.Second
	refillDivisor = 20
	// chargeMax bounds the time that one usage report of an app adds to a user's rate limit, so that a single handler
	// that hangs does not lock its user out for minutes.
	chargeMax = time.Second
	// shareLife is how long the node keeps the record of a user's use of an app after the user's last request. By then
	// the user's allowance of time has refilled completely, so the record has no information left.
	shareLife = allowance * refillDivisor
)

var errNoTurn = errors.New("the user's earlier runs keep the app busy")

// turns shares one app fairly between users. It limits how many requests of each user are at the app at the same time,
// and accounts for the time that the app spends on each user. It is safe for concurrent use.
type turns struct {
	// ping pings the app, and returns a channel that is closed when the pong arrives.
	ping func() <-chan struct{}
	// lost is closed when the app's connection has ended.
	lost <-chan struct{}
	// charge counts time on the app's thread against a user's rate limit. It must not block.
	charge func(wire.CallerKey, time.Duration)

	mu          sync.Mutex
	byUser      map[wire.CallerKey]*share
	byAccount   map[uint64]*share
	lastAccount uint64
	sweepAt     int // idle users are removed when byUser has this many entries
}

// share records one user's use of one app: the user's running and waiting requests, and the time used. turns.mu guards
// it.
type share struct {
	user    wire.CallerKey
	account uint64    // the number under which the app reports the user's time
	held    int       // the number of the user's turns that have begun and not ended
	waiting list.List // the user's turns that have not begun, as *turn, the next one first
	// used is how much of the user's allowance of the app's time was used up at the time usedAt. It shrinks as time
	// passes; see refill.
	used   time.Duration
	usedAt time.Time
	// backlog tells whether the user asks for more turns than the user gets.
	backlog backlog
}

// turn is the permission to send one request of a user to the app. A user has only a few turns at a time.
type turn struct {
	turns *turns
	share *share
	given chan struct{} // closed when the waiting turn begins; nil if the turn began at once
	timer *time.Timer
	ended sync.Once
}

// take waits until the user may send another request to the app, and returns that permission as a turn. A call goes
// ahead of the user's waiting queries, because a waiting call blocks its session. For the zero user, which stands for a
// request without a user, take returns a nil turn at once.
//
// The errors are errNoTurn if a call has waited for callPatience, errInterrupted if the channel interrupted is closed,
// errAppLost, and the cause of ctx.
func (ts *turns) take(ctx context.Context, user wire.CallerKey, isCall bool, interrupted <-chan struct{}) (*turn, error) {
	if user == (wire.CallerKey{}) {
		return nil, nil
	}
	t, place := ts.enter(user, isCall)
	if place != nil {
		began := time.Now()
		err := t.await(ctx, isCall, interrupted)
		if time.Since(began) >= callPatience {
			ts.recordLate(t.share)
		}
		if err != nil {
			ts.leave(t, place)
			return nil, err
		}
	}
	t.timer = time.AfterFunc(turnTime, t.endWhenAppIsFree)
	return t, nil
}

// enter creates a turn for one request of the user. If the user is below the limit of concurrent requests, the turn
// begins at once, and place is nil. Otherwise the turn is queued, and place is its element in the user's queue.
func (ts *turns) enter(user wire.CallerKey, isCall bool) (t *turn, place *list.Element) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	s := ts.shareOf(user)
	t = &turn{turns: ts, share: s}
	if s.waiting.Len() == 0 && s.hasFreeTurn() {
		s.held++
		return t, nil
	}
	t.given = make(chan struct{})
	if isCall {
		return t, s.waiting.PushFront(t)
	}
	return t, s.waiting.PushBack(t)
}

func (t *turn) await(ctx context.Context, isCall bool, interrupted <-chan struct{}) error {
	var timeIsUp <-chan time.Time
	if isCall {
		timeIsUp = time.After(callPatience)
	}
	select {
	case <-t.given:
		return nil
	case <-timeIsUp:
		return errNoTurn
	case <-interrupted:
		return errInterrupted
	case <-t.turns.lost:
		return errAppLost
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// leave withdraws a queued turn whose request has stopped waiting. If the turn has begun in the meantime, leave ends
// it, so that the user's next request can go ahead.
func (ts *turns) leave(t *turn, place *list.Element) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	select {
	case <-t.given: // it has begun meanwhile
		t.share.passTurnOn()
	default:
		t.share.waiting.Remove(place)
	}
}

// account returns the number under which the app reports the time that it spends on the turn's user, or 0 for a nil
// turn.
func (t *turn) account() uint64 {
	if t == nil {
		return 0
	}
	return t.share.account
}

// accountOf returns the number under which the app reports the time that it spends on the user with the given identity,
// or 0 for an empty identity. It is for work that counts against the user's rate limit but is sent without waiting for
// a turn: signals, and the join and leave hooks.
func (ts *turns) accountOf(identity string) uint64 {
	if identity == "" {
		return 0
	}
	ts.mu.Lock()
	defer ts.mu.Unlock()
	s := ts.shareOf(wire.CallerKey{Kind: wire.CallerUser, Name: identity})
	s.refill() // updates usedAt, so that sweep keeps the share
	return s.account
}

// end ends the turn, so that the user's next request can go to the app. Call it when the app has finished the request,
// or has never received it. Do not call it for a cancelled request: the app may still be busy with that request, so its
// turn ends only when the app answers a ping. end does nothing for a nil turn.
func (t *turn) end() {
	if t != nil {
		t.timer.Stop()
		t.passOn()
	}
}

func (t *turn) endWhenAppIsFree() {
	select {
	case <-t.turns.ping():
		t.passOn()
	case <-t.turns.lost:
	}
}

func (t *turn) passOn() {
	t.ended.Do(func() {
		t.turns.mu.Lock()
		defer t.turns.mu.Unlock()
		t.share.passTurnOn()
	})
}

// passTurnOn ends one of the user's turns, and lets as many of the user's waiting requests go ahead as the limit
// allows. turns.mu is held.
func (s *share) passTurnOn() {
	s.held--
	for s.waiting.Len() > 0 && s.hasFreeTurn() {
		s.held++
		close(s.waiting.Remove(s.waiting.Front()).(*turn).given)
	}
}

func (s *share) hasFreeTurn() bool {
	s.refill()
	return s.held == 0 || s.held < turnsMax && s.used <= slowAfter
}

func (s *share) refill() {
	now := time.Now()
	s.used = max(s.used-now.Sub(s.usedAt)/refillDivisor, 0)
	s.usedAt = now
}

// addUsage records an app's report of the time that it has spent on the user with the given account number. Time beyond
// the user's allowance is charged to the user's rate limit. An unknown account is ignored.
func (ts *turns) addUsage(account uint64, spent time.Duration) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	s := ts.byAccount[account]
	if s == nil {
		return
	}
	s.refill()
	s.used += spent
	if excess := s.used - allowance; excess > 0 {
		s.used = allowance
		ts.charge(s.user, min(excess, chargeMax))
	}
}

// shareOf returns the record of a user's use of the app, and creates the record if there is none. ts.mu is held.
func (ts *turns) shareOf(user wire.CallerKey) *share {
	if s := ts.byUser[user]; s != nil {
		return s
	}
	if ts.byUser == nil {
		ts.byUser = map[wire.CallerKey]*share{}
		ts.byAccount = map[uint64]*share{}
	}
	ts.sweep()
	ts.lastAccount++
	s := &share{user: user, account: ts.lastAccount, usedAt: time.Now()}
	ts.byUser[user] = s
	ts.byAccount[s.account] = s
	return s
}

// sweep removes the records of the users who have been idle for shareLife. To keep its amortized cost constant, it
// works only if the number of records has doubled since the last sweep. ts.mu is held.
func (ts *turns) sweep() {
	if len(ts.byUser) < ts.sweepAt {
		return
	}
	isIdle := func(s *share) bool { return s.held == 0 && time.Since(s.usedAt) > shareLife }
	maps.DeleteFunc(ts.byUser, func(_ wire.CallerKey, s *share) bool { return isIdle(s) })
	maps.DeleteFunc(ts.byAccount, func(_ uint64, s *share) bool { return ts.byUser[s.user] != s })
	ts.sweepAt = 2 * len(ts.byUser)
}
