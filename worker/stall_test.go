package worker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
	"github.com/baton-cluster/baton/migrate"
)

// stall takes the lease of a worker, and holds all proposals. The function that it returns ends the stall.
func (w *world) stall(worker string) (end func()) {
	w.clock.run(StallAfterDefault) // the worker sees its lease
	gate := w.log.Hold(memlog.Any)
	w.leases.mu.Lock()
	delete(w.leases.left, worker)
	w.leases.mu.Unlock()
	return func() {
		gate.Lift()
		w.leases.grant(worker, time.Second)
		for {
			synctest.Wait()
			select {
			case p := <-gate.Held():
				p.Apply().Answer()
			default:
				return
			}
		}
	}
}

// comeBack attaches the client's instance at worker a again, as a client does that knows the session's epoch.
func (c *client) comeBack(listens bool) *client {
	back := &client{w: c.w, t: c.t, session: c.session, secret: c.secret, instance: c.instance, last: c.last, seq: c.seq}
	back.serve("a", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Session: c.session, Instance: c.instance, Secret: c.secret, Epoch: c.w.row(c.session).GetEpoch(), Listen: listens,
	}}})
	return back
}

func (c *client) isConnected() bool {
	synctest.Wait()
	c.link.mu.Lock()
	defer c.link.mu.Unlock()
	return !c.link.over
}

func (w *world) attachments(session string) int {
	synctest.Wait()
	return len(w.row(session).GetAttachments())
}

func TestStallSendsAwayOnlyClientsThatWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, writer := leased(t, true)
		reader, late, idle := writer.join(), writer.join(), writer.join()
		listener := w.listen(writer)
		listener.attached()
		end := w.stall("a")
		before := w.entries()
		seq := writer.write("incr", "n")
		reader.query("get", "n")
		w.clock.run(2 * StallAfterDefault)
		writer.bye(wire.Code_UNAVAILABLE)
		reader.bye(wire.Code_UNAVAILABLE)
		late.query("get", "n")
		late.bye(wire.Code_UNAVAILABLE)
		w.clock.run(cutOffAfter - 3*StallAfterDefault)
		end()

		writer = writer.comeBack(false)
		writer.attached()
		writer.request(seq, 0, "incr", "n")
		writer.ok(seq, "1")
		reader.comeBack(false).attached()
		late.comeBack(false).attached()
		w.clock.run(3 * migrate.ReconnectMin)
		if !idle.isConnected() || !listener.isConnected() {
			t.Error("an idle client was sent away")
		}
		if n := w.entries() - before; n != 3 {
			t.Errorf("%d entries, want the write and the markers of two queries", n)
		}
		writer.ok(writer.write("incr", "n"), "2")
	})
}

// The worker has nothing to propose, so only its lease shows that it is cut off.
func TestIdleClientsLeaveACutOffWorkerAndReturnWithoutCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := leased(t, false)
		opener := w.open("a", "heard", false)
		listener := w.listen(opener)
		listener.attached()
		opener.hangUp()
		end := w.stall("a")
		w.clock.run(cutOffAfter - time.Second)
		if !c.isConnected() || !w.workers["a"].KeepsIdleClients() {
			t.Fatal("the idle client was sent away early")
		}
		w.clock.run(2 * time.Second)
		c.bye(wire.Code_UNAVAILABLE)
		listener.bye(wire.Code_UNAVAILABLE)
		if w.workers["a"].KeepsIdleClients() {
			t.Error("event streams would stay")
		}
		w.clock.run(2 * disconnectedWaitMax)
		end()
		before := w.entries()
		w.clock.run(migrate.ReconnectMin - time.Second)
		c = c.comeBack(false)
		c.attached()
		listener.comeBack(true).attached()
		w.clock.run(3 * migrate.ReconnectMin)
		if n := w.entries() - before; n != 0 || w.attachments("s") != 1 {
			t.Errorf("%d entries, %d attachments", n, w.attachments("s"))
		}
		c.ok(c.write("incr", "n"), "1")
	})
}

// The client gives up its connection while the worker's process is stopped.
func TestClientStaysAttachedThroughAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := leased(t, true)
		gone := c.join()
		before := w.entries()
		w.clock.advance(time.Minute)
		c.hangUp()
		gone.hangUp()
		w.clock.run(migrate.ReconnectMin - time.Second)
		c.comeBack(false).attached()
		if n := w.entries() - before; n != 0 {
			t.Errorf("%d entries", n)
		}
		w.clock.run(2 * migrate.ReconnectMin)
		if n := w.attachments("s"); n != 1 {
			t.Errorf("%d attachments, want only that of the client that has returned", n)
		}
	})
}

func TestNewOwnerWaitsOutStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a", "b")
		w.open("a", "s", false)
		w.failOver()
		for range 5 {
			end := w.stall("b")
			w.clock.run(migrate.ReconnectMin)
			end()
			w.clock.run(migrate.ReconnectMin / 2)
		}
		if w.attachments("s") != 1 {
			t.Fatal("the client had no time to return")
		}
		w.clock.run(migrate.ReconnectMin)
		if w.attachments("s") != 0 {
			t.Error("the absent client is still attached")
		}
	})
}

func TestNewOwnerWaitsWhileClientsReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a", "b")
		first := w.open("a", "s", true)
		clients := []*client{first}
		for range 20 {
			clients = append(clients, first.join())
		}
		w.failOver()
		for _, c := range clients {
			w.clock.run(returnsOverAfter - time.Second)
			if a := c.returnTo("b").attached(); !wire.IsInherited(a.GetNumber()) {
				t.Fatalf("a client was detached while others returned: %v", a)
			}
		}
	})
}

func TestReturnAfterAStallIsChecked(t *testing.T) {
	sentAway := func(t *testing.T, shared bool) (*world, *client) {
		w, c := leased(t, shared)
		end := w.stall("a")
		w.clock.run(cutOffAfter + time.Second)
		c.bye(wire.Code_UNAVAILABLE)
		end()
		return w, c
	}
	t.Run("displaced", inBubble(func(t *testing.T) {
		_, c := sentAway(t, false)
		c.join()
		c.comeBack(false).bye(wire.Code_DISPLACED)
	}))
	t.Run("another tab", inBubble(func(t *testing.T) {
		w, c := sentAway(t, true)
		thief := w.newClient("s", c.secret)
		thief.serve("a", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Session: "s", Instance: c.instance, Secret: c.secret, Epoch: w.row("s").GetEpoch(), Tab: fresh(16),
		}}})
		thief.bye(wire.Code_NOT_AUTHORISED)
	}))
	t.Run("without a lease", inBubble(func(t *testing.T) {
		w, c := sentAway(t, true)
		clear(w.leases.left)
		before := w.entries()
		c.comeBack(false).attached()
		if w.entries() == before {
			t.Error("the log was not asked")
		}
	}))
}

func TestAwaitedClientsGiveWayToNewOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := leased(t, true)
		for range wire.ClientWindowsMax - 1 {
			c.join()
		}
		end := w.stall("a")
		w.clock.run(cutOffAfter + time.Second)
		end()
		c.join()
	})
}

func TestStallEndsTheWaitForAnAttach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := leased(t, true)
		end := w.stall("a")
		newcomer := w.newClient("s", c.secret)
		newcomer.attach("a", true)
		w.clock.run(2 * StallAfterDefault)
		newcomer.bye(wire.Code_UNAVAILABLE)
		end()
		w.clock.run(3 * migrate.ReconnectMin)
		if n := w.attachments("s"); n != 1 {
			t.Errorf("%d attachments, want only the first client's", n)
		}
	})
}
