package worker

import (
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/internal/streams"
)

// serveStream registers the stream "talk". Its hook for messages raises the key "n", and sends the message back as often
// as its first byte says. Its close hook counts under a key that has the reason and the number of sent messages.
func serveStream(m *testApp, onMessage func(*handler.Tx) error) {
	m.methods["talk"] = handler.Method{Kind: handler.MethodStream}
	m.onStream = func(tx *handler.Tx, e *handler.StreamEvent, payload []byte) (err error) {
		switch e.Hook {
		case handler.StreamMessage:
			for range payload[0] - '0' {
				if err := tx.SendToStream(e.Stream.ID, e.Format, payload); err != nil {
					return err
				}
			}
			return onMessage(tx)
		case handler.StreamClose:
			_, err = tx.Incr(fmt.Sprint(e.Stream.End.GetReason().Label(), e.Stream.Sent), 1)
		}
		return err
	}
}

// newStreamWorld returns a world whose client has the stream with the returned id in the shared session "s".
func newStreamWorld(t *testing.T) (*alarmWorld, *client, string) {
	w := &alarmWorld{world: newWorldWith(t, func(m *testApp) {
		serveStream(m, func(tx *handler.Tx) error {
			_, err := tx.Incr("n", 1)
			return err
		})
		m.Handle("fill", func(tx *handler.Tx, _ []byte) ([]byte, error) {
			_, err := tx.Append("ballast", make([]byte, wire.ValueBytesMax))
			return nil, err
		})
	}, "a", "b")}
	c := w.open("a", "s", true)
	return w, c, c.openStream()
}

func (c *client) openStream() string {
	c.t.Helper()
	resp := c.response(c.write(wire.StreamOpenPrefix+"talk", ""))
	if resp.GetCode() != wire.Code_OK {
		c.t.Fatal(resp)
	}
	return string(resp.GetPayload())
}

func (c *client) sendInput(in *wire.StreamInput) {
	c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_StreamInput{StreamInput: in}})
}

// say sends a message of the given size, which is echoed so many times.
func (c *client) say(stream string, number uint64, echoes, size int) {
	payload := append([]byte(strconv.Itoa(echoes)), make([]byte, size)...)
	c.sendInput(&wire.StreamInput{Stream: stream, Number: number, Message: wire.NewStreamPiece(wire.StreamBinary, payload, false)})
}

func (c *client) streamOutput(pick func(*wire.StreamOutput) bool) *wire.StreamOutput {
	c.t.Helper()
	return c.until("a stream's output", func(f *wire.ServerFrame) bool {
		return f.GetStreamOutput() != nil && pick(f.GetStreamOutput())
	}).GetStreamOutput()
}

func (c *client) awaitTaken(number uint64) {
	c.t.Helper()
	c.streamOutput(func(out *wire.StreamOutput) bool { return out.GetTaken() >= number })
}

func (c *client) awaitEnd(want wire.Code) {
	c.t.Helper()
	if end := c.streamOutput(func(out *wire.StreamOutput) bool { return out.GetEnd() != nil }).GetEnd(); end.GetCode() != want {
		c.t.Fatalf("the stream has ended with %v, want %v", end, want)
	}
}

func (w *world) wantKeys(pairs ...string) {
	w.t.Helper()
	synctest.Wait()
	for i := 0; i < len(pairs); i += 2 {
		if got := w.state("s", pairs[i]); got != pairs[i+1] {
			w.t.Errorf("%s is %s, want %s", pairs[i], got, pairs[i+1])
		}
	}
}

func TestStreamBelongsToItsTab(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c, id := newStreamWorld(t)
		c.say(id, 1, 1, 0)
		c.awaitTaken(1)
		other := c.join()
		other.say(id, 2, 1, 0)
		other.sendInput(&wire.StreamInput{Stream: id, Leave: true})
		for range 2 {
			out := other.streamOutput(func(*wire.StreamOutput) bool { return true })
			if out.Taken != 0 || out.Pieces != nil || !out.Released {
				t.Errorf("another tab gets %v", out)
			}
		}
		listener := w.listen(c)
		listener.say(id, 2, 1, 0)
		listener.bye(wire.Code_NOT_READ_ONLY)
		c.say(id, 2, 1, 0)
		c.awaitTaken(2)
		w.wantKeys("n", "2")
	})
}

func TestStreamDropsRepeatsAndRefusesHoles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c, id := newStreamWorld(t)
		for _, number := range []uint64{1, 1, 2, 1, 2, 3} {
			c.say(id, number, 1, 0)
		}
		c.awaitTaken(3)
		c.say(id, 2, 1, 0)
		c.say(id, 5, 1, 0)
		c.awaitEnd(wire.Code_BAD_REQUEST)
		w.wantKeys("n", "3", "failed3", "1")
		if row := w.row("s"); len(row.GetTimers())+len(row.GetCollections()) > 0 {
			t.Errorf("the session keeps %v and %v", row.GetTimers(), row.GetCollections())
		}
	})
}

func TestClientThatIgnoresItsWindowIsDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c, id := newStreamWorld(t)
		writes := w.log.Hold(changesN)
		for number := range uint64(3) {
			c.say(id, number+1, 0, wire.StreamInputWindow/2)
		}
		c.bye(wire.Code_BAD_REQUEST)
		writes.Lift()
	})
}

// TestMessageWaitsForTheBudget: it takes effect once if space returns soon, and otherwise closes its stream.
func TestMessageWaitsForTheBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c, id := newStreamWorld(t)
		w.setBudget(1)
		c.say(id, 1, 1, 0)
		c.say(id, 2, 1, 0)
		w.run(streams.SpaceWait / 2)
		w.wantKeys("n", "none")
		w.setBudget(wire.DiskBudgetDefault)
		w.run(time.Second)
		c.awaitTaken(2)

		next := c.openStream()
		w.setBudget(1)
		c.say(next, 1, 1, 0)
		c.say(next, 2, 0, 0)
		w.run(streams.SpaceWait + time.Second)
		c.awaitEnd(wire.Code_BUDGET_EXCEEDED)
		w.setBudget(wire.DiskBudgetDefault)
		w.run(workRetryMax)
		w.wantKeys("n", "2", "failed0", "1")
	})
}

// TestBacklogGivesWayToACall: a reader that has paused must not use up the session's space.
func TestBacklogGivesWayToACall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c, id := newStreamWorld(t)
		c.say(id, 1, 9, 100<<10)
		c.awaitTaken(1)
		w.must(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{ItemBytesMax: 1 << 20}}})
		other := c.join()
		second := other.openStream()
		other.say(second, 1, 2, 100<<10)
		other.awaitTaken(1)
		c.awaitEnd(wire.Code_STREAM_TOO_SLOW)
		w.wantKeys("n", "2", "too_slow9", "1")
	})
}

// TestReconnectingClientLearnsThatItWasTooSlow: the stream is shed and its close hook runs while the client is away.
func TestReconnectingClientLearnsThatItWasTooSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c, id := newStreamWorld(t)
		other := c.join()
		c.say(id, 1, 9, 100<<10)
		c.awaitTaken(1)
		c.hangUp()
		w.must(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{ItemBytesMax: 1 << 20}}})
		other.ok(other.write("fill", ""), "")
		w.run(time.Second)
		w.wantKeys("too_slow9", "1")

		c.attach("a", false)
		c.attached()
		c.sendInput(&wire.StreamInput{Stream: id})
		c.awaitEnd(wire.Code_STREAM_TOO_SLOW)
		c.sendInput(&wire.StreamInput{Stream: id, Leave: true})
		c.streamOutput((*wire.StreamOutput).GetReleased)
		if timers := w.row("s").GetTimers(); len(timers) > 0 {
			t.Errorf("the session keeps %v", timers)
		}
	})
}

func TestErasureDeletesOnlyDeliveredPieces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c, id := newStreamWorld(t)
		c.say(id, 1, 3, 0)
		c.awaitTaken(1)
		w.must(&wire.Command{Kind: &wire.Command_BeginErasure{BeginErasure: &wire.BeginErasure{}}})
		c.streamOutput((*wire.StreamOutput).GetAckWanted)
		c.sendInput(&wire.StreamInput{Stream: id, Received: 2})
		w.run(time.Second)
		if list := w.row("s").GetCollections()[0]; list.GetCount() != 1 {
			t.Errorf("the stream keeps %v, want only its third piece", list)
		}
	})
}

// TestDeliveredPiecesGiveWay: the session has space for fewer pieces than are usually trimmed at once.
func TestDeliveredPiecesGiveWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c, id := newStreamWorld(t)
		w.must(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{ItemBytesMax: 1 << 20}}})
		c.ok(c.write("fill", ""), "")
		c.say(id, 1, 1, 10<<10)
		c.awaitTaken(1)
		c.say(id, 2, 1, 10<<10)
		c.streamOutput((*wire.StreamOutput).GetAckWanted)
		c.sendInput(&wire.StreamInput{Stream: id, Received: 1})
		w.run(time.Second)
		c.awaitTaken(2)
		w.wantKeys("n", "2")
	})
}

// TestStreamOutlivesItsClientInstance: a page whose deduplication window is gone continues under a new instance.
func TestStreamOutlivesItsClientInstance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c, id := newStreamWorld(t)
		c.say(id, 1, 2, 0)
		c.awaitTaken(1)
		c.hangUp()
		next := w.newClient("s", c.secret)
		next.serve("a", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Session: "s", Instance: next.instance, Secret: c.secret, Fresh: true, Tab: c.instance,
		}}})
		next.attached()
		next.sendInput(&wire.StreamInput{Stream: id, Received: 1})
		out := next.streamOutput(func(*wire.StreamOutput) bool { return true })
		if out.Taken != 1 || out.First != 2 || len(out.Pieces) != 1 {
			t.Errorf("the new instance gets %v", out)
		}
		next.say(id, 1, 2, 0)
		next.say(id, 2, 0, 0)
		next.awaitTaken(2)
		w.wantKeys("n", "2")
	})
}

func TestClientThatSleptReadsItsMessagesAndThenTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c, id := newStreamWorld(t)
		c.join() // keeps the session from expiring
		c.say(id, 1, 3, 0)
		c.awaitTaken(1)
		c.hangUp()
		w.run(2 * wire.StreamAbsenceMax)
		w.wantKeys("lost3", "1")
		c.attach("a", false)
		c.attached()
		c.sendInput(&wire.StreamInput{Stream: id, Received: 1})
		out := c.streamOutput(func(*wire.StreamOutput) bool { return true })
		if out.First != 2 || len(out.Pieces) != 2 || out.GetEnd().GetCode() != wire.Code_STREAM_LOST {
			t.Errorf("the client gets %v", out)
		}
		c.sendInput(&wire.StreamInput{Stream: id, Leave: true})
		c.streamOutput((*wire.StreamOutput).GetReleased)
		w.wantKeys("lost3", "1")
		if row := w.row("s"); len(row.GetTimers())+len(row.GetCollections()) > 0 {
			t.Errorf("the session keeps %v and %v", row.GetTimers(), row.GetCollections())
		}
	})
}

func TestRevokedTabGetsNothingAndCountsAsAbsent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c, _ := newStreamWorld(t)
		eve := w.newClient("s", c.secret)
		eve.who.Grant = &wire.Grant{Identity: "eve"}
		eve.attach("a", true)
		eve.attached()
		id := eve.openStream()
		eve.say(id, 1, 3, 0)
		eve.awaitTaken(1)
		writes := w.log.Hold(changesN)
		eve.say(id, 2, 1, 0)
		inFlight := writes.Next(t)
		writes.Lift()
		w.must(&wire.Command{Kind: &wire.Command_Revoke{Revoke: &wire.Revoke{Identity: "eve", IssuedUs: 1}}})
		w.workers["a"].Enforce("", "eve", nil)
		inFlight.Apply().Answer()
		if f := eve.next(); f.GetBye() == nil {
			t.Errorf("the revoked tab gets %v", f)
		}
		w.run(wire.StreamAbsenceMax + time.Second)
		w.wantKeys("lost4", "1")
	})
}

// TestStreamCostsOneCommandForEachMessage is a budget of work. An idle stream costs nothing.
func TestStreamCostsOneCommandForEachMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c, id := newStreamWorld(t)
		before := w.entries()
		for number := range uint64(100) {
			c.say(id, number+1, 1, 10)
			c.awaitTaken(number + 1)
		}
		w.log.pass(10 * time.Minute)
		w.clock.advance(10 * time.Minute)
		synctest.Wait()
		if n := w.entries() - before; n != 100 {
			t.Errorf("%d entries", n)
		}
	})
}
