package worker

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/internal/overload"
)

// overload makes the processors of the worker "a" seem overloaded until the returned function is called.
func (w *world) overload() (end func()) {
	synctest.Wait()
	var now time.Duration
	q := overload.NewQueue(func() time.Duration { return now }, 0)
	first, last := q.Enter(1), q.Enter(1)
	now += 2 * overload.Target
	q.Pass(first)
	now += overload.Interval
	w.workers["a"].shedder.processors.Queue = q
	return func() { q.Pass(last) }
}

func TestOverloadRefusesOnlyNewCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newExternalWorld(t)
		c := x.member
		first := c.write("count", "")
		c.ok(first, "1")
		end := x.overload()

		refused := c.write("count", "")
		if resp := c.response(refused); resp.GetCode() != wire.Code_OVERLOADED || resp.GetSettled() || resp.GetRetryAfterUs() == 0 {
			t.Fatalf("a new call gets %v", resp)
		}
		c.request(first, 0, "count", "")
		c.ok(first, "1")
		c.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Cancel{Cancel: &wire.CancelReq{Seq: refused, Prev: first, Ack: 1}}})
		c.resolvedAs(refused, wire.Code_CANCELLED)

		entries := x.entries()
		x.want(x.send("b", x.keyed("k", "")), "overloaded")
		if x.entries() != entries {
			t.Error("a refusal has cost an entry")
		}
		resent, own := x.keyed("other", ""), x.keyed("", "")
		resent.Again, own.Caller = true, nil
		x.want(x.send("b", resent, own, x.keyed("k", "")), "2", "3", "overloaded")

		end()
		x.want(x.send("b", x.keyed("k", ""), x.keyed("k", "")), "4", "again 4")
		x.wantRuns(4)
		if a := x.workers["a"]; a.Shed(BottleneckProcessors) != 3 || !slices.Equal(a.Overloaded(), []string{"processors"}) {
			t.Errorf("the worker has shed %d calls, and reports %q", a.Shed(BottleneckProcessors), a.Overloaded())
		}
	})
}

func TestRefusedCallRestartsTheTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newExternalWorld(t)
		x.member.hangsUp("a")
		before := x.row("s")
		x.overload()
		x.workers["a"].cfg.LogTime = func() uint64 { return before.GetExpiresUs() - before.GetTtlUs()/2 }
		writes := x.log.Hold(func(c *wire.Command) bool { return c.GetWrite() != nil })
		done := x.send("b", x.keyed("k", ""))
		p := writes.Next(t)
		if from := p.Commands[0].GetWrite().GetNode(); !from.GetRenew() || from.GetRecord() != nil {
			t.Errorf("the refusal is committed with %v", from)
		}
		p.Apply().Answer()
		x.want(done, "overloaded")
		x.wantRuns(0)
	})
}

func TestStreamWaitsInAnOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c, id := newStreamWorld(t)
		end := w.overload()
		c.say(id, 1, 1, 0)
		synctest.Wait()
		if n := w.state("s", "n"); n == "1" {
			t.Error("the message was taken in the overload")
		}
		end()
		w.clock.advance(time.Second)
		c.awaitTaken(1)
		w.wantKeys("n", "1")
	})
}
