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

// An app runs the handlers of all users on one thread, in the order of their arrival. Two rules share that thread (P9).
//
// Users take turns. A node sends an app only a few runs of one user at a time, and keeps the others. So a run waits behind a
// few runs of each other user, however many those have sent. A turn ends with the run's result, or when the app has answered
// a ping after it. The thread is then free again, and the run only waits for something else, such as a database.
//
// The time of handlers counts towards their user's rate. Only the app can tell its thread's time from a wait, so it reports
// that time. What exceeds a user's allowance is charged at all nodes, and delays the user's next requests where they arrive.
// A delay here would hold up the session's other callers.

const (
	// turnsMax is how many turns a user has at once. A user who has used more than slowAfter of the allowance has one.
	turnsMax  = 4
	slowAfter = 50 * time.Millisecond
	// turnTime is how long a run keeps its turn before the app is pinged.
	turnTime = 10 * time.Millisecond
	// callPatience is how long a call waits for its turn. After that its session serves other callers first.
	callPatience = 50 * time.Millisecond
	// A user may use the thread for allowance at once, and for one part in refillDivisor of the time, without a charge.
	allowance     = time.Second
	refillDivisor = 20
	// chargeMax bounds the charge for one report, so that one handler that hangs does not lock its user out for minutes.
	chargeMax = time.Second
	// shareLife is how long a user's share is kept after its last run. The allowance is full again by then.
	shareLife = allowance * refillDivisor
)

var errNoTurn = errors.New("the user's earlier runs keep the app busy")

// turns decides when the runs of users go to one app. It is safe for concurrent use.
type turns struct {
	// ping returns a channel that is closed when the app has answered.
	ping func() <-chan struct{}
	// lost is closed when the app's connection has ended.
	lost <-chan struct{}
	// charge adds time of the app's thread to a user's rate. It must not block.
	charge func(wire.CallerKey, time.Duration)

	mu          sync.Mutex
	byUser      map[wire.CallerKey]*share
	byAccount   map[uint64]*share
	lastAccount uint64
	sweepAt     int // idle shares are removed when there are this many
}

// share is the state of one user at one app. turns.mu guards it.
type share struct {
	user    wire.CallerKey
	account uint64    // the number under which the app reports the user's time
	held    int       // turns
	waiting list.List // of *turn
	// used is how much of the allowance was used up at usedAt.
	used   time.Duration
	usedAt time.Time
}

// turn is the right of one run to go to the app.
type turn struct {
	turns *turns
	share *share
	given chan struct{} // closed when the turn begins; nil if it has not waited
	timer *time.Timer
	ended sync.Once
}

// take waits for a user's turn. A call goes ahead of the user's queries, because it holds up its session. The errors are
// errNoTurn for a call, errInterrupted, errAppLost and the cause of ctx. The zero user needs no turn, and gets nil.
func (ts *turns) take(ctx context.Context, user wire.CallerKey, isCall bool, interrupted <-chan struct{}) (*turn, error) {
	if user == (wire.CallerKey{}) {
		return nil, nil
	}
	t, place := ts.enter(user, isCall)
	if place != nil {
		if err := t.await(ctx, isCall, interrupted); err != nil {
			ts.leave(t, place)
			return nil, err
		}
	}
	t.timer = time.AfterFunc(turnTime, t.endWhenAppIsFree)
	return t, nil
}

// enter returns a turn that has begun, or one with its place among those that wait.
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

// leave gives up a turn that has waited.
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

// account returns the number under which the app reports the run's time, or 0 for a nil turn.
func (t *turn) account() uint64 {
	if t == nil {
		return 0
	}
	return t.share.account
}

// accountOf returns the account of a user, or 0 for an empty identity. It is for work that counts towards the user's rate, but
// cannot wait for a turn: signals, and the hooks for joining and leaving.
func (ts *turns) accountOf(identity string) uint64 {
	if identity == "" {
		return 0
	}
	ts.mu.Lock()
	defer ts.mu.Unlock()
	s := ts.shareOf(wire.CallerKey{Kind: wire.CallerUser, Name: identity})
	s.refill() // so that it does not seem idle
	return s.account
}

// end ends the turn of a run that the app has finished, or has never got. It does nothing for a nil turn. A run that is
// cancelled must keep its turn, because the app may still be busy with it.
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

// passTurnOn ends one turn, and begins those that may follow.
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

// addUsage records that the runs of an account have used the app's thread for a time. It ignores an unknown account.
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

// shareOf returns a user's share, and adds it if necessary. ts.mu is held.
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

// sweep removes the idle shares each time that their number has doubled. ts.mu is held.
func (ts *turns) sweep() {
	if len(ts.byUser) < ts.sweepAt {
		return
	}
	isIdle := func(s *share) bool { return s.held == 0 && time.Since(s.usedAt) > shareLife }
	maps.DeleteFunc(ts.byUser, func(_ wire.CallerKey, s *share) bool { return isIdle(s) })
	maps.DeleteFunc(ts.byAccount, func(_ uint64, s *share) bool { return ts.byUser[s.user] != s })
	ts.sweepAt = 2 * len(ts.byUser)
}
