package worker

import (
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// P9: a request counts with all its fields for as long as the session keeps it, whatever else its client sends with its seq.
func TestKeptRequestsAreCounted(t *testing.T) {
	c := newWorld(t, "a").open("a", "s", false)
	long := strings.Repeat("x", 100_000)
	call := &wire.Request{Seq: 2, Prev: 1, Ack: 1, Method: "put", Payload: []byte("k=" + long), Traceparent: long}
	query := &wire.Request{Seq: 2, Ack: 1, ReadOnly: true, Method: "get", Payload: []byte("k")}
	for _, r := range []*wire.Request{call, call, query} {
		c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: r}})
	}
	c.ok(2, "none")
	c.taken()
	if bytes := int(c.link.memory.Load()); bytes < 2*len(long) || bytes > 3*len(long) {
		t.Errorf("a call of %d bytes that waits for its predecessor counts %d", 2*len(long), bytes)
	}
	c.request(1, 0, "put", "k=1")
	c.ok(1, "k")
	c.ok(2, "k")
	rig.ShortTimeout.Eventually(t, "nothing counts", func() bool { return c.link.memory.Load() == 0 })
}

// P9: requests that wait behind a running one do not outlast their stream, which has counted them.
func TestWaitingRequestsEndWithTheirStream(t *testing.T) {
	w := newWorld(t, "a")
	c := w.open("a", "s", false)
	g := w.log.Hold(isWrite)
	c.write("put", "k=1")
	running := g.Next(t)
	bytes := c.link.memory.Load()
	c.write("put", "k=2")
	c.query("get", "k")
	c.taken()
	c.hangUp()
	<-c.served
	if now := c.link.memory.Load(); now != bytes {
		t.Errorf("the session keeps %d bytes, and the running call has %d", now, bytes)
	}
	g.Lift()
	running.Apply().Answer()
}
