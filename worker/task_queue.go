package worker

import (
	"container/list"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// attemptBytes is the memory that an attempt counts without its data: its goroutines, contexts and buffers.
	attemptBytes = 32 << 10
	// taskBytesDefault is the default of Config.TaskBytes.
	taskBytesDefault = 256 << 20
	// reservationTime is how long memory stays reserved for a session whose turn has come. It matters only if the
	// session's actor cannot run, for example during a move.
	reservationTime = 5 * time.Second
)

// taskQueue divides the memory for running attempts among users, and holds the sessions whose tasks wait for it (P9).
// The tasks themselves stay in their sessions as due timers, so a waiting session needs no activation, and its next owner
// needs nothing from this queue. It is safe for concurrent use.
type taskQueue struct {
	limit int // in bytes
	clock env.Clock
	// wake makes a session look at its timers. It must not block.
	wake func(session string)
	// length is len(sessions), for readers without the mutex.
	length atomic.Int64

	mu       sync.Mutex
	used     int
	usedBy   map[wire.CallerKey]int // the sum of each user's shares
	shares   map[taskGroup]*taskShare
	backlog  []*taskShare // the shares that have waiters, the least recently served first
	sessions map[string][]*taskWaiter
}

// taskGroup stands for one user's tasks of one name. The zero user stands for all back ends.
type taskGroup struct {
	user wire.CallerKey
	name string
}

// taskShare is the memory that the attempts of one group have, and that group's queue.
type taskShare struct {
	taskGroup
	used    int
	waiters list.List // of *taskWaiter, oldest first
}

func (s *taskShare) oldest() *taskWaiter { return s.waiters.Front().Value.(*taskWaiter) }

// taskWaiter stands for the due tasks of one group in one session.
type taskWaiter struct {
	session string
	share   *taskShare
	bytes   int // what the first of those tasks needs
	// queued is the waiter's element in share.waiters. When its turn has come, queued is nil, and the bytes are reserved
	// until expiry fires.
	queued *list.Element
	expiry env.Timer
	// otherWorkUS is the log time of the session's next other work, as of its last deactivation.
	otherWorkUS uint64
}

func newTaskQueue(limit int, clock env.Clock, wake func(session string)) *taskQueue {
	return &taskQueue{
		limit: limit, clock: clock, wake: wake,
		usedBy: map[wire.CallerKey]int{}, shares: map[taskGroup]*taskShare{}, sessions: map[string][]*taskWaiter{},
	}
}

// isWithinShare reports whether a group may have so many more bytes. A user gets a twelfth of the limit, or a single larger
// attempt, and the back ends get two thirds. A group takes at most three quarters of what its user's other groups leave, so
// tasks that hang leave room for those of another name.
func (q *taskQueue) isWithinShare(s *taskShare, bytes int) bool {
	ofUser := q.usedBy[s.user]
	alone := q.limit / 16 // what the user's only group may have
	if s.user.IsZero() {
		alone = q.limit / 2
	}
	share := alone - (ofUser-s.used)/4*3
	return ofUser == 0 || s.used+bytes <= share || s.used == 0 && bytes <= share/3*4
}

// fits reports whether the node has so many more bytes for a user. The last eighth is for light users, of whom it holds at
// least 32. Only they may pass first, the result of findFirst, which would otherwise starve if it is large.
func (q *taskQueue) fits(s *taskShare, bytes int, first *taskShare) bool {
	if q.usedBy[s.user]+bytes <= q.limit/256 {
		return q.used+bytes <= q.limit
	}
	hasTurn := first == nil || first == s
	return hasTurn && q.isWithinShare(s, bytes) && q.used+bytes <= q.limit/8*7
}

// findFirst returns the share whose user has least among those that wait for the node's memory, or nil. q.mu is held.
func (q *taskQueue) findFirst() (first *taskShare) {
	for _, s := range q.backlog {
		if (first == nil || q.usedBy[s.user] < q.usedBy[first.user]) && q.isWithinShare(s, s.oldest().bytes) {
			first = s
		}
	}
	return first
}

// acquire takes memory for an attempt. If the attempt must wait, acquire
// returns nil, and the session is woken when its turn has come.
func (q *taskQueue) acquire(session string, group taskGroup, bytes int) *attemptMemory {
	bytes = min(bytes, q.limit/4) // so that the largest attempt can run on the smallest node
	q.mu.Lock()
	defer q.mu.Unlock()
	defer q.dispatch()
	hasTurn := false
	if w := q.findWaiter(session, group); w != nil {
		hasTurn = w.queued == nil && bytes <= w.bytes
		q.remove(w)
	}
	s := q.shares[group]
	if s == nil {
		s = &taskShare{taskGroup: group}
		q.shares[group] = s
	}
	if !hasTurn && (s.waiters.Len() > 0 || !q.fits(s, bytes, q.findFirst())) {
		q.enqueue(&taskWaiter{session: session, share: s, bytes: bytes})
		return nil
	}
	q.charge(s, bytes)
	return &attemptMemory{q: q, share: s, bytes: bytes}
}

// attemptMemory is what one attempt has of its user's share. The queue's mutex guards it.
type attemptMemory struct {
	q       *taskQueue
	share   *taskShare // nil after the release
	bytes   int
	largest int // of the attempt's reports and calls
}

// notePayload counts the attempt's largest payload, because it may hold one at any time. That cannot be refused, so it
// counts only in the user's share, and takes nothing from light users.
func (m *attemptMemory) notePayload(bytes int) {
	m.q.mu.Lock()
	defer m.q.mu.Unlock()
	if m.share != nil && bytes > m.largest {
		m.q.chargeUser(m.share, bytes-m.largest)
		m.largest = bytes
	}
}

func (m *attemptMemory) release() {
	m.q.mu.Lock()
	defer m.q.mu.Unlock()
	m.q.chargeUser(m.share, -m.largest)
	m.q.charge(m.share, -m.bytes)
	m.share = nil
	m.q.dispatch()
}

// charge adds bytes to a share, and deletes the share if it is unused then. q.mu is held.
func (q *taskQueue) charge(s *taskShare, bytes int) {
	q.used += bytes
	q.chargeUser(s, bytes)
	if s.used == 0 && s.waiters.Len() == 0 {
		delete(q.shares, s.taskGroup)
	}
}

// chargeUser adds bytes to a share and its user, but not to the node. q.mu is held.
func (q *taskQueue) chargeUser(s *taskShare, bytes int) {
	s.used += bytes
	if q.usedBy[s.user] += bytes; q.usedBy[s.user] == 0 {
		delete(q.usedBy, s.user)
	}
}

// dispatch reserves free memory for waiters, and wakes their sessions. q.mu is held.
func (q *taskQueue) dispatch() {
	for {
		first := q.findFirst()
		i := slices.IndexFunc(q.backlog, func(s *taskShare) bool { return q.fits(s, s.oldest().bytes, first) })
		if i < 0 {
			return
		}
		next := q.backlog[i].oldest()
		q.dequeue(next)
		q.charge(next.share, next.bytes)
		next.otherWorkUS = 0
		next.expiry = q.clock.AfterFunc(reservationTime, func() {
			q.removeIf(next.session, func(w *taskWaiter) bool { return w == next })
		})
		q.wake(next.session)
	}
}

func (q *taskQueue) enqueue(w *taskWaiter) {
	if w.share.waiters.Len() == 0 {
		q.backlog = append(q.backlog, w.share)
	}
	w.queued = w.share.waiters.PushBack(w)
	q.sessions[w.session] = append(q.sessions[w.session], w)
	q.length.Store(int64(len(q.sessions)))
}

// dequeue takes a waiter out of its user's queue, and puts that user last. q.mu is held.
func (q *taskQueue) dequeue(w *taskWaiter) {
	w.share.waiters.Remove(w.queued)
	w.queued = nil
	q.backlog = slices.DeleteFunc(q.backlog, func(s *taskShare) bool { return s == w.share })
	if w.share.waiters.Len() > 0 {
		q.backlog = append(q.backlog, w.share)
	}
}

// remove deletes a waiter with its reservation. q.mu is held.
func (q *taskQueue) remove(w *taskWaiter) {
	reserved := 0
	if w.queued != nil {
		q.dequeue(w)
	} else {
		w.expiry.Stop()
		reserved = w.bytes
	}
	q.charge(w.share, -reserved)
	q.sessions[w.session] = slices.DeleteFunc(q.sessions[w.session], func(other *taskWaiter) bool { return other == w })
	for _, other := range q.sessions[w.session] {
		other.otherWorkUS = 0 // the tasks of w count as other work now
	}
	if len(q.sessions[w.session]) == 0 {
		delete(q.sessions, w.session)
	}
	q.length.Store(int64(len(q.sessions)))
}

func (q *taskQueue) findWaiter(session string, group taskGroup) *taskWaiter {
	for _, w := range q.sessions[session] {
		if w.share.taskGroup == group {
			return w
		}
	}
	return nil
}

// forEachWaiter calls fn under q.mu with each waiter of a session. fn may remove the waiter.
func (q *taskQueue) forEachWaiter(session string, fn func(*taskWaiter)) {
	if q.length.Load() == 0 {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, w := range slices.Backward(q.sessions[session]) {
		fn(w)
	}
}

// removeIf deletes the matching waiters of a session, and reports whether there were any.
func (q *taskQueue) removeIf(session string, matches func(*taskWaiter) bool) (removed bool) {
	q.forEachWaiter(session, func(w *taskWaiter) {
		if matches(w) {
			q.remove(w)
			q.dispatch()
			removed = true
		}
	})
	return removed
}

// passTurn frees what is reserved for a session that has no use for it, for example because its task was cancelled.
func (q *taskQueue) passTurn(session string) {
	q.removeIf(session, func(w *taskWaiter) bool { return w.queued == nil })
}

// forget deletes the waiters of a session that may have moved, ended or been replaced. If the session is still here, it
// queues again.
func (q *taskQueue) forget(session string) {
	if q.removeIf(session, func(*taskWaiter) bool { return true }) {
		q.wake(session)
	}
}

func (q *taskQueue) forgetAll() {
	q.mu.Lock()
	sessions := slices.Sorted(maps.Keys(q.sessions))
	q.mu.Unlock()
	for _, id := range sessions {
		q.forget(id)
	}
}

// waitingGroups lists the groups whose tasks in one session wait for their turn.
type waitingGroups []taskGroup

func (q *taskQueue) listWaitingGroups(session string) (groups waitingGroups) {
	q.forEachWaiter(session, func(w *taskWaiter) {
		if w.queued != nil {
			groups = append(groups, w.share.taskGroup)
		}
	})
	return groups
}

// haveTask reports whether a timer is an unfinished task whose user and name are among the waiting ones.
func (groups waitingGroups) haveTask(a *activation, t *wire.Timer) bool {
	return len(groups) > 0 && t.GetId().IsTask() && t.GetState().GetResult() == nil && slices.Contains(groups, a.groupOfTask(t))
}

// noteOtherWork records when a session that is being deactivated next has work besides its waiting tasks.
func (q *taskQueue) noteOtherWork(session string, atUS uint64) {
	q.forEachWaiter(session, func(w *taskWaiter) { w.otherWorkUS = atUS })
}

// onlyWaits reports whether an inactive session has nothing but waiting tasks up to the given log time.
func (q *taskQueue) onlyWaits(session string, untilUS uint64) (waits bool) {
	q.forEachWaiter(session, func(w *taskWaiter) { waits = w.otherWorkUS > untilUS })
	return waits
}

// SessionsWithWaitingTasks returns the number of sessions in which a due task waits for its turn.
func (w *Worker) SessionsWithWaitingTasks() int { return int(w.taskQueue.length.Load()) }
