package worker

import (
	"testing"
	"testing/synctest"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/internal/move"
)

// commitUnnoticed commits a client's put although its owner a takes the proposal for failed.
func (c *client) commitUnnoticed(payload string) {
	writes := c.w.log.Hold(isWrite)
	seq := c.write("put", payload)
	proposal := writes.Next(c.t)
	writes.Lift()
	proposal.Apply().Fail(wire.Code_OVERLOADED)
	c.response(seq)
}

// P4: whichever command shows the owner that it has missed a change, later queries see that change.
func TestEachResultRevealsAMissedChange(t *testing.T) {
	for name, propose := range map[string]func(c *client){
		"Write": func(c *client) { c.ok(c.write("put", "other=1"), "other") },
		"Ack": func(c *client) {
			c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_PushAck{PushAck: &wire.PushAck{Seq: 1}}})
		},
		"Detach": (*client).hangUp,
		"Attach": func(c *client) { c.w.newClient(c.session, c.secret).attach("a", true) },
	} {
		t.Run(name, inBubble(func(t *testing.T) {
			w := newWorld(t, "a")
			writer := w.open("a", "s", true)
			reader, other := w.newClient("s", writer.secret), w.newClient("s", writer.secret)
			for _, c := range []*client{reader, other} {
				c.attach("a", true)
				c.attached()
			}
			writer.ok(writer.write("push", "p"), "")
			writer.commitUnnoticed("k=1")
			propose(other)
			synctest.Wait()
			reader.ok(reader.query("get", "k"), "1")
		}))
	}
}

// P4: a move is aborted while a Write is in flight, and the log answers a second copy of that Write. The Claim of the
// abort is older than the Write, so it must not become the activation.
func TestAbortedMoveKeepsAWriteThatWasAnsweredAsADuplicate(t *testing.T) {
	inBubble(func(t *testing.T) {
		w := newWorld(t, "a")
		c := w.open("a", "s", false)
		writes := w.log.Hold(isWrite)
		seq := c.write("put", "k=1")
		proposal := writes.Next(t)
		writes.Lift()

		m := &wire.Migration{Session: "s", SourceEpoch: c.epochSeen(), Source: w.workers["a"].selfAsOwner()}
		frozen, _, _ := actors{w.workers["a"]}.Freeze(m, [][]byte{c.instance}, func(move.Status) error { return nil })
		claim := w.must(&wire.Command{Kind: &wire.Command_Claim{Claim: &wire.Claim{Session: "s", Epoch: m.SourceEpoch, Owner: m.Source}}})
		proposal.Apply().Apply().Answer()
		<-frozen.Quiescent()
		frozen.Resume(claim)

		c.ok(seq, "k")
		c.ok(c.query("get", "k"), "1")
	})(t)
}
