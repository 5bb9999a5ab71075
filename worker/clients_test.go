package worker

import (
	"slices"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// TestOrderOfClients: members have a push before any listener, and listeners in the order in
// which they came. One that has left has none, and one that came again has it once.
func TestOrderOfClients(t *testing.T) {
	w := newWorld(t, "w1")
	sender := w.open("w1", "room", true)
	var got []*client // guarded by the session's mutex
	join := func(c *client, listens bool) *client {
		link := newLink()
		link.pushed = func() { got = append(got, c) }
		c.serveOn(link, "w1", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Session: "room", Instance: c.instance, Secret: c.secret, Fresh: true, Listen: listens,
		}}})
		c.attached()
		return c
	}
	var listeners []*client
	for range 20 {
		listeners = append(listeners, join(w.newClient("room", sender.secret), true))
	}
	member := join(w.newClient("room", sender.secret), false)
	listeners[0].hangUp()
	<-listeners[0].served
	again := join(listeners[1], true)

	sender.ok(sender.write("put", "k=v"), "k") // without a push
	sender.pushes(1)
	w.idle("w1", "room")
	if want := slices.Concat([]*client{member}, listeners[2:], []*client{again}); !slices.Equal(got, want) {
		t.Fatalf("the push went to %v, want %v", got, want)
	}
}

// TestListenersFollowAtAPace: when their session has another owner, the first listeners go there at
// once, and the others one after the other.
func TestListenersFollowAtAPace(t *testing.T) {
	w := newWorld(t, "a", "b")
	sender := w.open("a", "room", true)
	var listeners []*client
	for range listenersAtOnce + 10 {
		c := w.newClient("room", sender.secret)
		c.serve("a", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Session: "room", Instance: c.instance, Secret: c.secret, Listen: true,
		}}})
		c.attached()
		listeners = append(listeners, c)
	}
	s := w.workers["a"].findSession("room")
	(&freeze{s: s}).HandOver()
	for i, c := range listeners {
		want := max(time.Duration(i+1-listenersAtOnce)*listenerEvery, time.Microsecond)
		if bye := c.next().GetBye(); bye.GetCode() != wire.Code_MOVED || bye.GetRetryAfterUs() != uint64(want.Microseconds()) {
			t.Fatalf("listener %d got %v, want to wait for %v", i, bye, want)
		}
	}
}
