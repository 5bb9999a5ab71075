package worker

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// followWorld has a member and a listener in the session "s". Its query "count" returns a key, and counts its runs. The
// query "large" pads the value to the size of the window.
type followWorld struct {
	*world
	member, listener *client
	runs             atomic.Int64
}

func newFollowWorld(t *testing.T) *followWorld {
	w := &followWorld{}
	w.world = newWorldWith(t, func(m *testApp) {
		m.HandleRead("count", func(v *handler.View, key []byte) ([]byte, error) {
			w.runs.Add(1)
			value, _ := v.Get(string(key))
			return value, nil
		})
		m.HandleRead("large", func(v *handler.View, key []byte) ([]byte, error) {
			value, _ := v.Get(string(key))
			return append(value, strings.Repeat(" ", followedWindowBytes)...), nil
		})
	}, "a")
	w.member = w.open("a", "s", true)
	w.put("0")
	w.listener = w.listen(w.member)
	w.listener.attached()
	return w
}

// put sets the key "k".
func (w *followWorld) put(value string) { w.member.ok(w.member.write("put", "k="+value), "k") }

func (c *client) follow(id uint64, method string) {
	c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Follow{Follow: &wire.Follow{Id: id, Method: method, Payload: []byte("k")}}})
	synctest.Wait()
}

func (c *client) ackFollowed(id uint64, leave bool) {
	c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_FollowAck{FollowAck: &wire.FollowAck{Id: id, Leave: leave}}})
	synctest.Wait()
}

// followedReplies lets some time pass, and returns the replies that have arrived.
func (c *client) followedReplies() (replies []*wire.FollowedReply) {
	c.w.clock.run(4 * followedInterval)
	for len(c.link.out) > 0 {
		if reply := c.next().GetFollowedReply(); reply != nil {
			replies = append(replies, reply)
		}
	}
	return replies
}

// wantFollowed expects exactly one reply.
func (c *client) wantFollowed(id uint64, value string) *wire.FollowedReply {
	c.t.Helper()
	replies := c.followedReplies()
	if len(replies) != 1 {
		c.t.Fatalf("%d replies have arrived, want one", len(replies))
	}
	if r := replies[0]; r.Id != id || r.Code != wire.Code_OK || strings.TrimSpace(string(r.Payload)) != value {
		c.t.Fatalf("query %d has the reply %.10q, %v; want %q for query %d", r.Id, r.Payload, r.Code, value, id)
	}
	return replies[0]
}

func (c *client) wantNoFrame() {
	c.t.Helper()
	c.w.clock.run(4 * followedInterval)
	c.silent()
}

func TestFollowedQuerySendsOnlyAnotherReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFollowWorld(t)
		l := w.listener
		l.follow(1, "count")
		l.wantFollowed(1, "0")
		l.ackFollowed(1, false)
		w.member.ok(w.member.write("put", "other=1"), "other")
		l.wantNoFrame()
		w.put("1")
		hash := l.wantFollowed(1, "1").Hash

		returned := w.listen(w.member)
		returned.attached()
		returned.send(&wire.ClientFrame{
			Kind: &wire.ClientFrame_Follow{Follow: &wire.Follow{Id: 1, Method: "count", Payload: []byte("k"), Hash: hash}},
		})
		returned.wantNoFrame()
		w.put("2")
		returned.wantFollowed(1, "2")
	})
}

func TestFollowedQueryRunsOnceInAnInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFollowWorld(t)
		w.listener.follow(1, "count")
		w.listener.ackFollowed(1, false)
		for range 10 {
			w.put("0")
		}
		w.clock.run(followedInterval - 1)
		early := w.runs.Load()
		w.clock.run(time.Second)
		if early != 1 || w.runs.Load() != 2 {
			t.Errorf("the query has run %d times within the interval, and %d times in all", early, w.runs.Load())
		}
	})
}

func TestClientThatDoesNotReadGetsOneReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFollowWorld(t)
		l := w.listener
		for id := range uint64(3) {
			l.follow(id+1, "large")
		}
		l.wantFollowed(1, "0")
		w.put("1")
		l.wantNoFrame()
		for _, step := range [][2]uint64{{1, 2}, {2, 3}, {3, 1}} { // the queries take turns
			l.ackFollowed(step[0], false)
			l.wantFollowed(step[1], "1")
		}
	})
}

func TestHeldFollowedQueryDelaysNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFollowWorld(t)
		c := w.member
		c.follow(1, "blockread")
		<-w.running
		w.put("1")
		c.ok(c.query("get", "k"), "1")
		c.follow(2, "count")
		c.wantFollowed(2, "1")
		if len(w.running) > 0 {
			t.Error("the held query runs twice at a time")
		}
		c.ackFollowed(1, true) // this cancels the handler
		c.wantNoFrame()
	})
}

func TestFollowedQueriesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFollowWorld(t)
		fill := func(c *client) {
			for id := range uint64(followedByClientMax) {
				c.follow(id+1, "get")
			}
			c.followedReplies()
		}
		wantRefusal := func(c *client) {
			t.Helper()
			c.follow(100, "get")
			if replies := c.followedReplies(); len(replies) != 1 || replies[0].Code != wire.Code_TOO_MANY || !replies[0].Last {
				t.Fatalf("a query beyond the limit gets %v", replies)
			}
		}
		fill(w.listener)
		wantRefusal(w.listener)
		for range followedByUserMax/followedByClientMax - 1 {
			other := w.listen(w.member)
			other.attached()
			fill(other)
		}
		wantRefusal(w.member)

		w.listener.follow(1, "get")
		w.listener.bye(wire.Code_BAD_REQUEST)
		if n, memory := w.workers["a"].FollowedQueries(), w.listener.link.memory.Load(); n != followedByUserMax-followedByClientMax ||
			memory != 0 {
			t.Errorf("%d queries are followed, and the client that has left holds %d bytes", n, memory)
		}
		w.member.follow(1, "get")
		w.member.wantFollowed(1, "0")
	})
}

func TestFollowedQueryWaitsInAnOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFollowWorld(t)
		end := w.overload()
		w.listener.follow(1, "count")
		w.listener.wantNoFrame()
		end()
		w.clock.run(5 * time.Second)
		w.listener.wantFollowed(1, "0")
	})
}

// throttledLink allows one run of a followed query for each element of permits.
type throttledLink struct {
	*fakeLink
	permits chan struct{}
	charged atomic.Int64
}

func (l *throttledLink) ChargeWrites(int)    {}
func (l *throttledLink) ChargeRun(bytes int) { l.charged.Add(int64(bytes)) }

func (l *throttledLink) AwaitRun(ctx context.Context) error {
	select {
	case <-l.permits:
	case <-ctx.Done():
	}
	return ctx.Err()
}

func TestFollowedQueryWaitsForItsRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFollowWorld(t)
		link := &throttledLink{fakeLink: w.listener.link, permits: make(chan struct{})}
		s := w.workers["a"].findSession("s")
		synctest.Wait() // the stream's goroutine has read the former link
		s.mu.Lock()
		s.order.Back().Value.(*queue).att.link = link
		s.mu.Unlock()
		w.listener.follow(1, "count")
		w.listener.wantNoFrame()
		link.permits <- struct{}{}
		w.listener.wantFollowed(1, "0")
		if n := link.charged.Load(); n != int64(len("k")+len("0")) {
			t.Errorf("the run has cost %d bytes", n)
		}
	})
}

// An owner without a lease may have been replaced, and the client may have a newer reply from its successor.
func TestFollowedReplyWaitsForTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFollowWorld(t)
		markers := w.log.Hold(func(c *wire.Command) bool { return c.GetReadMarker() != nil })
		w.listener.follow(1, "count")
		marker := markers.Next(t)
		w.listener.wantNoFrame()
		marker.Apply().Answer()
		w.listener.wantFollowed(1, "0")
	})
}
