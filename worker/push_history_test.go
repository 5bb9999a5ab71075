package worker

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

func TestListenerResumesFromHistory(t *testing.T) {
	const pushes, outboxFirst = 3 * wire.OutboxMax, 2*wire.OutboxMax + 1
	for name, c := range map[string]struct {
		fresh, lags, catchesUp bool
		ack                    uint64
		announced, first       uint64
	}{
		"a new listener gets only the outbox": {fresh: true, announced: outboxFirst, first: outboxFirst},
		"a returning listener":                {ack: 10, announced: 11, first: 11},
		"the state machine lags":              {ack: 10, lags: true, catchesUp: true, announced: 11, first: 11},
		"the state machine is stuck":          {ack: 10, lags: true, announced: 11, first: outboxFirst},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, "a")
			member := w.open("a", "s", true)
			if c.lags {
				w.lagBehindLog(c.catchesUp)
			}
			for seq := range uint64(pushes) {
				w.mustCallFromNode("a", "s", &wire.NodeCall{Seq: seq + 1, Method: "push"})
			}
			l := w.newClient("s", member.secret)
			l.serve("a", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
				Session: "s", Instance: l.instance, Secret: l.secret, Listen: true, Fresh: c.fresh, PushAck: c.ack,
			}}})
			if got := l.attached().GetPushFirst(); got != c.announced {
				t.Fatalf("the first push is announced as %d, want %d", got, c.announced)
			}
			for want := c.first; want <= pushes; want++ {
				if got := l.until("a push", func(f *wire.ServerFrame) bool { return f.GetPush() != nil }).GetPush().GetSeq(); got != want {
					t.Fatalf("push %d, want %d", got, want)
				}
				if want%100 == 0 {
					l.send(&wire.ClientFrame{Kind: &wire.ClientFrame_PushAck{PushAck: &wire.PushAck{Seq: want}}})
				}
			}
		})
	}
}

// A standby's request reports the pushes that its listener had received long ago.
func TestStandbyListenerResumesAfterItsAck(t *testing.T) {
	const pushes, received = 3 * wire.OutboxMax, wire.OutboxMax + 50
	w := newWorld(t, "a", "b")
	member := w.open("a", "s", true)
	l := w.newClient("s", member.secret)
	l.serve("b", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Session: "s", Instance: l.instance, Secret: l.secret, Standby: true, Listen: true, Epoch: member.epochSeen(),
	}}})
	rig.ShortTimeout.Eventually(t, "the standby waits", func() bool { return w.workers["b"].Standbys() == 1 })
	for seq := range uint64(pushes) {
		w.mustCallFromNode("a", "s", &wire.NodeCall{Seq: seq + 1, Method: "push"})
	}
	w.must(
		&wire.Command{Kind: &wire.Command_FenceWorker{FenceWorker: &wire.FenceWorker{Id: "a", Incarnation: w.workers["a"].Incarnation()}}},
	)
	w.must(&wire.Command{Kind: &wire.Command_Assign{Assign: &wire.Assign{
		Session: "s", Replaces: member.epochSeen(), Owner: &wire.Owner{Worker: "b", Incarnation: w.workers["b"].Incarnation()},
	}}})
	l.attached()
	if f := l.next(); f.GetAckWanted() == nil {
		t.Fatalf("%v, want a request for an acknowledgement", f)
	}
	l.send(&wire.ClientFrame{Kind: &wire.ClientFrame_PushAck{PushAck: &wire.PushAck{Seq: received}}})
	if f := l.until("a push", func(f *wire.ServerFrame) bool { return f.GetPush() != nil }); f.GetPush().GetSeq() != received+1 {
		t.Errorf("%v, want push %d", f, received+1)
	}
}
