package worker

import (
	"fmt"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// BenchmarkStageHandler is one write through the worker with a log that answers
// at once: what the worker itself costs, one request at a time.
func BenchmarkStageHandler(b *testing.B) {
	w := newWorld(b, "a")
	c := w.open("a", "s", false)
	b.ReportAllocs()
	for b.Loop() {
		c.ackedWrite()
	}
}

// BenchmarkWritePipelined keeps 32 writes outstanding: they travel in batches.
func BenchmarkWritePipelined(b *testing.B) {
	w := newWorld(b, "a")
	c := w.open("a", "s", false)
	b.ReportAllocs()
	out := 0
	for b.Loop() {
		c.ackedSend()
		if out++; out == batchRequestsMax {
			for ; out > 0; out-- {
				c.mustAnswer()
			}
		}
	}
	for ; out > 0; out-- {
		c.mustAnswer()
	}
}

// BenchmarkQuery is one confirmed read with a log that answers at once.
func BenchmarkQuery(b *testing.B) {
	w := newWorld(b, "a")
	c := w.open("a", "s", false)
	b.ReportAllocs()
	for b.Loop() {
		c.query("get", "k")
		c.mustAnswer()
	}
}

// BenchmarkSessions writes to many sessions in turn, one outstanding each.
func BenchmarkSessions(b *testing.B) {
	w := newWorld(b, "a")
	var clients []*client
	for i := range 256 {
		clients = append(clients, w.open("a", fmt.Sprint(i), false))
	}
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		c := clients[i%len(clients)]
		if i < len(clients) {
			c.ackedSend()
		} else {
			c.mustAnswer()
			c.ackedSend()
		}
		i++
	}
}

// BenchmarkPushToListeners is one push to 2,000 listeners, which acknowledge each 32nd.
func BenchmarkPushToListeners(b *testing.B) {
	w := newWorld(b, "a")
	sender := w.open("a", "room", true)
	clients := []*client{sender}
	for range 2000 {
		c := w.newClient("room", sender.secret)
		c.serve("a", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Session: "room", Instance: c.instance, Secret: c.secret, Listen: true,
		}}})
		c.attached()
		clients = append(clients, c)
	}
	for seq := uint64(1); b.Loop(); seq++ {
		sender.send(
			&wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: &wire.Request{Seq: seq, Prev: seq - 1, Ack: seq, Method: "push"}}},
		)
		for _, c := range clients {
			for (<-c.link.out).GetPush() == nil {
			}
			if seq%32 == 0 {
				c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_PushAck{PushAck: &wire.PushAck{Seq: seq}}})
			}
		}
	}
}
