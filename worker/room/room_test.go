package room

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// bubbleClock is a clock for a synctest bubble.
type bubbleClock struct {
	env.OSClock
	began time.Time
}

func (c bubbleClock) Now() time.Duration { return time.Since(c.began) }

// testRoom has the routes of its map. It lives in a synctest bubble.
type testRoom struct {
	*Room
	t      *testing.T
	routes map[string]Route
	handle func(*wire.Signal)
}

func (r *testRoom) Route(_, name string, _ []byte) (Route, error) { return r.routes[name], nil }
func (r *testRoom) Handle(_ *Room, s *wire.Signal)                { r.handle(s) }
func (*testRoom) Occupied(*Room)                                  {}
func (*testRoom) Suspend(context.Context, string) (func(), error) { return nil, nil }
func (*testRoom) Release(string, uint64, bool)                    {}

func runRoom(t *testing.T, test func(*testRoom)) {
	synctest.Test(t, func(t *testing.T) {
		r := &testRoom{t: t, routes: map[string]Route{"cursor": ToMembers, "wave": ToMembers, "steer": ToNode}}
		r.Room = New(&Config{Handlers: r, Clock: bubbleClock{began: time.Now()}, Spawn: func(f func()) { go f() }}, "room", 7, 1)
		defer r.Close()
		test(r)
	})
}

// client records what it gets, as name=payload@identity.
type client struct {
	*Peer
	mu       sync.Mutex
	isSlow   bool
	mark     uint64
	got      []string
	bytes    int
	presence map[string]string
	frames   int
	blinks   int // frames after which it saw fewer tabs
}

func (r *testRoom) join(identity string, isMember bool) *client {
	c := &client{presence: map[string]string{}}
	c.Peer = r.Join(c, wire.Tab{ID: "~" + identity, Identity: identity}, isMember)
	c.Want(0)
	return c
}

func (c *client) Send(frame *wire.ServerFrame) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := frame.GetSignals()
	c.frames++
	before := len(c.presence)
	if f.AllPresence {
		clear(c.presence)
	}
	for _, s := range f.Signals {
		c.bytes += len(s.Payload)
		switch {
		case s.Code != wire.Code_OK:
			c.got = append(c.got, s.Code.Label())
		case s.Name != "":
			c.got = append(c.got, fmt.Sprintf("%s=%.8s@%s", s.Name, s.Payload, s.Identity))
		case len(s.Payload) == 0:
			delete(c.presence, s.Identity)
		default:
			c.presence[s.Identity] = string(s.Payload)
		}
	}
	if len(c.presence) < before {
		c.blinks++
	}
	c.mark = max(c.mark, f.Mark)
	if f.Mark != 0 && !c.isSlow {
		go c.Want(f.Mark)
	}
	return nil
}

func (c *client) say(name string, value any) {
	c.Receive(&wire.Signal{Name: name, Payload: fmt.Append(nil, value), Identity: "forged"})
}

// take returns what has arrived within a second.
func (c *client) take() []string {
	time.Sleep(time.Second)
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	got := c.got
	c.got = nil
	return got
}

func (r *testRoom) want(c *client, want ...string) {
	r.t.Helper()
	if got := c.take(); !slices.Equal(got, want) {
		r.t.Errorf("%s has got %q, want %q", c.tab.Identity, got, want)
	}
}

func (r *testRoom) wantPresence(c *client, want string) {
	r.t.Helper()
	c.take()
	c.mu.Lock()
	defer c.mu.Unlock()
	if got := fmt.Sprint(c.presence); got != "map["+want+"]" {
		r.t.Errorf("%s sees %s, want %s", c.tab.Identity, got, want)
	}
}

func TestSignalsReachTheOthersWithTheirSender(t *testing.T) {
	runRoom(t, func(r *testRoom) {
		ada, bob, viewer := r.join("ada", true), r.join("bob", true), r.join("eve", false)
		ada.say("cursor", 1)
		ada.say("cursor", 2)
		hand, _ := NewSignal("bob", "hand", []byte("ace"))
		r.Send(hand)
		r.want(ada)
		r.want(bob, "cursor=1@ada", "cursor=2@ada", "hand=ace@")
		r.want(viewer, "cursor=1@ada", "cursor=2@ada")
	})
}

func TestRefusals(t *testing.T) {
	runRoom(t, func(r *testRoom) {
		ada, viewer := r.join("ada", true), r.join("eve", false)
		for range 100 {
			viewer.say("cursor", 1)
			viewer.say("", 1)
		}
		r.want(viewer, "permission_denied")
		for name, code := range map[string]string{"frame": "unknown_method", "a b": "bad_request"} {
			ada.say(name, 1)
			r.want(ada, code)
		}
		ada.say("cursor", strings.Repeat("x", wire.SignalBytesMax+1))
		r.want(ada, "value_too_large")
		ada.Leave(0)
		ada.say("cursor", 1)
		r.want(viewer)
		r.wantPresence(ada, "")
	})
}

// While no app can tell, a name keeps the route that it had, and other names reach nobody.
func TestRoutesOutlastTheApp(t *testing.T) {
	runRoom(t, func(r *testRoom) {
		ada, bob := r.join("ada", true), r.join("bob", true)
		ada.say("cursor", 1)
		r.routes = map[string]Route{"cursor": Unknown, "steer": Unknown}
		ada.say("cursor", 2)
		ada.say("steer", 3)
		r.want(bob, "cursor=1@ada", "cursor=2@ada")
	})
}

func TestFloodIsBoundedAndEndsWithTheNewest(t *testing.T) {
	runRoom(t, func(r *testRoom) {
		eve, ada, bob := r.join("eve", true), r.join("ada", true), r.join("bob", true)
		for i := range 10_000 {
			eve.say("cursor", i)
			time.Sleep(100 * time.Microsecond)
			if i%1000 == 0 {
				ada.say("wave", i)
			}
		}
		got := bob.take()
		waves := len(slices.DeleteFunc(slices.Clone(got), func(s string) bool { return !strings.HasPrefix(s, "wave") }))
		if len(got) > 200 || got[len(got)-1] != "cursor=9999@eve" || waves != 10 {
			t.Errorf("a second of flood has brought %d signals, %d of 10 waves, and at last %s", len(got), waves, got[len(got)-1])
		}
	})
}

func TestSlowReceiverGetsTheNewest(t *testing.T) {
	runRoom(t, func(r *testRoom) {
		ada, bob, gone, slow := r.join("ada", true), r.join("bob", true), r.join("max", true), r.join("eve", false)
		gone.say("", "here")
		r.wantPresence(slow, "max:here")
		slow.isSlow = true
		for i := range 1000 {
			ada.say("cursor", fmt.Sprintf("%-1000d", i))
			ada.say("", i)
			time.Sleep(50 * time.Millisecond)
		}
		gone.Leave(0)
		if got := bob.take(); len(got) != 1000 {
			t.Errorf("another receiver has got %d of 1000 signals", len(got))
		}
		slow.take()
		if slow.bytes > windowBytes || len(r.feed.queue.entries) > 3 {
			t.Errorf("%d bytes are on their way, and %d signals wait", slow.bytes, len(r.feed.queue.entries))
		}
		slow.Want(slow.mark)
		r.want(slow, "cursor=999     @ada")
		r.wantPresence(slow, "ada:999")
	})
}

func TestSlowHandlerGetsTheNewest(t *testing.T) {
	runRoom(t, func(r *testRoom) {
		handled := make(chan string, 1000)
		r.handle = func(s *wire.Signal) {
			handled <- string(s.Payload)
			time.Sleep(10 * time.Second)
		}
		ada, bob := r.join("ada", true), r.join("bob", true)
		for i := range 100 {
			ada.say("steer", i)
			time.Sleep(50 * time.Millisecond)
		}
		r.want(bob)
		time.Sleep(time.Minute)
		if len(handled) != 2 || <-handled+","+<-handled != "0,99" {
			t.Error("the handler has not got only the first and the last signal")
		}
	})
}

func TestPresence(t *testing.T) {
	runRoom(t, func(r *testRoom) {
		ada, bob := r.join("ada", true), r.join("bob", true)
		synctest.Wait()
		bob.presence["max"] = "from the former owner"
		ada.say("", 1)
		ada.say("", 2)
		r.wantPresence(bob, "ada:2 max:from the former owner")
		time.Sleep(returnGrace)
		r.wantPresence(bob, "ada:2")
		bob.say("", 3)
		newcomer := r.join("eve", false)
		r.wantPresence(newcomer, "ada:2 bob:3")
		ada.Leave(0)
		r.wantPresence(newcomer, "bob:3")
		bob.say("", "")
		r.wantPresence(newcomer, "")
	})
}

// A large audience gets fewer frames, so that one member cannot keep a processor busy.
func TestLargeAudienceIsPaced(t *testing.T) {
	runRoom(t, func(r *testRoom) {
		ada := r.join("ada", true)
		var last *client
		for i := range 1000 {
			last = r.join(fmt.Sprint(i), false)
		}
		for i := range 100 {
			ada.say("cursor", i)
			time.Sleep(10 * time.Millisecond)
		}
		if got := last.take(); len(got) > 10 || got[len(got)-1] != "cursor=99@ada" {
			t.Errorf("a listener has got %q", got)
		}
	})
}

func TestPresenceOutlastsItsStream(t *testing.T) {
	runRoom(t, func(r *testRoom) {
		ada, bob := r.join("ada", true), r.join("bob", true)
		time.Sleep(time.Minute)
		ada.say("", 1)
		ada.Leave(3 * time.Second)
		r.wantPresence(bob, "ada:1")
		r.wantPresence(r.join("eve", false), "ada:1")
		ada = r.join("ada", true)
		ada.say("", 2)
		time.Sleep(time.Minute)
		r.wantPresence(bob, "ada:2")
		if bob.blinks > 0 {
			r.t.Error("Bob has seen Ada leave")
		}
		ada.Leave(3 * time.Second)
		r.join("ada", true) // without a presence
		time.Sleep(3 * time.Second)
		r.wantPresence(bob, "")
	})
}

func TestFormerStreamLeavesThePresenceOfItsTab(t *testing.T) {
	runRoom(t, func(r *testRoom) {
		former, ada, bob := r.join("ada", true), r.join("ada", true), r.join("bob", true)
		former.say("", 1)
		ada.say("", 2)
		former.Leave(0)
		r.wantPresence(bob, "ada:2")
	})
}

func TestLingeringPresenceIsBounded(t *testing.T) {
	runRoom(t, func(r *testRoom) {
		for i := range 3 * lingeringMax {
			eve := r.join(fmt.Sprint(i), true)
			eve.say("", 1)
			eve.Leave(time.Minute)
		}
		bob := r.join("bob", false)
		bob.take()
		if len(bob.presence) != lingeringMax {
			r.t.Errorf("Bob sees %d tabs, want %d", len(bob.presence), lingeringMax)
		}
	})
}

// A page waits for this frame before it does anything that its listeners must hear.
func TestNewReceiverGetsAFrame(t *testing.T) {
	runRoom(t, func(r *testRoom) {
		bob := r.join("bob", false)
		bob.take()
		if bob.frames != 1 {
			r.t.Errorf("Bob has got %d frames in an empty room, want 1", bob.frames)
		}
	})
}
