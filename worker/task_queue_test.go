package worker

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// smallTaskQueue is the queue of a node with 256 MiB.
type smallTaskQueue struct {
	*taskQueue
	woken []string
}

func newSmallTaskQueue() *smallTaskQueue {
	q := &smallTaskQueue{}
	q.taskQueue = newTaskQueue(16<<20, env.OSClock{}, func(id string) { q.woken = append(q.woken, id) })
	return q
}

// fill begins attempts until one must wait.
func (q *smallTaskQueue) fill(session, user string, bytes int) (releases []func()) {
	for {
		m := q.acquire(session, taskGroup{user: wire.UserKey(user)}, bytes)
		if m == nil {
			return releases
		}
		releases = append(releases, m.release)
	}
}

func (q *smallTaskQueue) expectWoken(t *testing.T, want ...string) {
	t.Helper()
	q.mu.Lock()
	defer q.mu.Unlock()
	if !slices.Equal(q.woken, want) {
		t.Errorf("woken: %q, want %q", q.woken, want)
	}
	q.woken = nil
}

func TestTasksOfHeavyUsersLeaveSpaceForANewcomer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, bytes := range []int{attemptBytes, 100 << 10, 1 << 20, 17 << 20} {
			q := newSmallTaskQueue()
			q.fill("batch", "", bytes)
			if q.used == 0 || q.used > q.limit/2 {
				t.Errorf("with attempts of %d bytes, back ends have %d of %d", bytes, q.used, q.limit)
			}
			for i := range 30 {
				q.fill("lobby", fmt.Sprint("eve", i), bytes)
				q.fill("lobby", fmt.Sprint("eve", i), attemptBytes)
			}
			if len(q.fill("lobby", "ada", attemptBytes+100)) == 0 || q.used > q.limit {
				t.Errorf("beside attempts of %d bytes, which have %d of %d, a newcomer's task waits", bytes, q.used, q.limit)
			}
		}
	})
}

func TestTasksThatHangHoldUpNoOtherName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, user := range []string{"", "ada"} {
			q := newSmallTaskQueue()
			q.fill("polls", user, attemptBytes)
			if q.acquire("other", taskGroup{wire.UserKey(user), "other"}, attemptBytes) == nil {
				t.Errorf("a task of %q waits for those of another name", user)
			}
		}
	})
}

func TestLightestUserGetsTheNextTurn(t *testing.T) {
	q := newSmallTaskQueue()
	batch := q.fill("batch", "", attemptBytes)
	for i := range 6 {
		q.fill(fmt.Sprint("eve", i), fmt.Sprint("eve", i), attemptBytes)
	}
	q.fill("ada", "ada", 4*attemptBytes)
	for _, release := range batch[:4] {
		release()
	}
	q.expectWoken(t, "ada")
}

func TestUnusedTurnOfATaskPassesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newSmallTaskQueue()
		running := q.fill("cancelled", "ada", attemptBytes)
		for _, id := range []string{"frozen", "closed", "last"} {
			q.fill(id, "ada", attemptBytes)
		}
		running[0]()
		q.expectWoken(t, "cancelled")
		q.passTurn("cancelled")
		q.expectWoken(t, "frozen")
		time.Sleep(reservationTime)
		synctest.Wait()
		q.expectWoken(t, "closed")
		q.forget("closed")
		q.expectWoken(t, "last", "closed")
		running[0] = q.acquire("last", taskGroup{user: wire.UserKey("ada")}, attemptBytes).release
		for _, release := range running {
			release()
		}
		if q.used != 0 || len(q.shares)+len(q.backlog)+len(q.sessions) != 0 {
			t.Errorf("the empty queue has %d bytes, the shares %v and the sessions %v", q.used, q.shares, q.sessions)
		}
	})
}

func TestLargeOutputsDelayOnlyTheirUsersTasks(t *testing.T) {
	q := newSmallTaskQueue()
	m := q.acquire("eve", taskGroup{user: wire.UserKey("eve")}, attemptBytes)
	m.notePayload(1 << 20)
	if eve, ada := q.fill("eve", "eve", attemptBytes), q.fill("ada", "ada", attemptBytes); len(eve) != 0 || len(ada) != 32 {
		t.Errorf("Eve begins %d more attempts, and Ada %d", len(eve), len(ada))
	}
	m.release()
	q.expectWoken(t, "eve")
}
