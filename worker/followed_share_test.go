package worker

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/baton-cluster/baton/worker/handler"
)

// shareWorld has listeners that follow the shared query "count", and have its first reply.
type shareWorld struct {
	followWorld
	followers []*client
	holdNext  atomic.Bool // the next run waits until it is cancelled
}

func newShareWorld(t *testing.T, followers int) *shareWorld {
	w := &shareWorld{}
	w.world = newWorldWith(t, func(m *testApp) {
		m.HandleRead("count", func(v *handler.View, key []byte) ([]byte, error) {
			v.IsShared = true
			w.runs.Add(1)
			if w.holdNext.Swap(false) {
				<-v.Context().Done()
			}
			value, _ := v.Get(string(key))
			return value, nil
		})
	}, "a")
	w.member = w.open("a", "s", true)
	w.put("0")
	for range followers {
		l := w.listen(w.member)
		l.attached()
		l.follow(1, "count")
		w.followers = append(w.followers, l)
	}
	w.wantReplies("0", followers)
	return w
}

// wantReplies lets some time pass, and expects that so many followers have got the value. They acknowledge it.
func (w *shareWorld) wantReplies(value string, want int) {
	w.t.Helper()
	w.clock.run(2 * followedInterval)
	got := 0
	for _, l := range w.followers {
		for len(l.link.out) > 0 {
			if string(l.next().GetFollowedReply().GetPayload()) == value {
				got++
				l.ackFollowed(1, false)
			}
		}
	}
	if got != want {
		w.t.Fatalf("%d followers have got %q, want %d", got, value, want)
	}
}

func (w *shareWorld) countedMemory() (bytes int) {
	for _, l := range w.followers {
		bytes += int(l.link.memory.Load())
	}
	return bytes
}

func TestThousandFollowersShareOneRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newShareWorld(t, 1000)
		for _, value := range []string{"1", "2"} {
			w.runs.Store(0)
			w.put(value)
			w.wantReplies(value, 1000)
			if n := w.runs.Load(); n != 1 {
				t.Errorf("a change has cost %d runs of the query", n)
			}
		}
	})
}

// P9
func TestSharedReplyCountsAsMemoryOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newShareWorld(t, 5)
		without := w.countedMemory() - len("0")
		for _, value := range []string{"a longer value", "short"} {
			w.put(value)
			w.wantReplies(value, 5)
			if n := w.countedMemory() - without; n != len(value) {
				t.Errorf("the reply %q counts as %d bytes", value, n)
			}
		}
		w.member.follow(1, "get")
		for _, l := range w.followers {
			l.ackFollowed(1, true)
		}
		s := w.workers["a"].findSession("s")
		s.mu.Lock()
		defer s.mu.Unlock()
		if bytes, shares := w.countedMemory(), len(s.followed.shares); bytes != 0 || shares != 1 {
			t.Errorf("the followers have left %d bytes, and one query has %d shares", bytes, shares)
		}
	})
}

// P9
func TestStuckSharedRunDelaysOthersBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newShareWorld(t, 5)
		w.runs.Store(0)
		w.holdNext.Store(true)
		w.put("1")
		w.wantReplies("1", 0)
		w.clock.run(sharedPatience)
		w.wantReplies("1", 4)
		if n := w.runs.Load(); n != 2 {
			t.Errorf("the query has run %d times", n)
		}
	})
}
