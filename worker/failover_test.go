package worker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
	"github.com/baton-cluster/baton/migrate"
)

// failOver fences worker a, and gives its session s to b, which holds a lease.
func (w *world) failOver() {
	w.t.Helper()
	w.leases.grant("b", time.Second)
	w.fence("a")
	w.must(&wire.Command{Kind: &wire.Command_Inherit{Inherit: &wire.Inherit{
		Sessions: []*wire.PlannedMove{{Session: "s", Epoch: w.row("s").GetEpoch()}}, NewOwners: []*wire.Owner{w.workers["b"].selfAsOwner()},
	}}})
	synctest.Wait()
}

// returnTo attaches the client's instance on a new stream.
func (c *client) returnTo(worker string) *client {
	back := &client{w: c.w, t: c.t, session: c.session, secret: c.secret, instance: c.instance, last: c.last, seq: c.seq}
	back.attach(worker, false)
	return back
}

// join attaches another client to c's shared session at worker a.
func (c *client) join() *client {
	other := c.w.newClient(c.session, c.secret)
	other.attach("a", true)
	other.attached()
	return other
}

func TestClientReturnsWithoutCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a", "b")
		c := w.open("a", "s", true)
		other := c.join()
		seq := c.write("incr", "k")
		c.ok(seq, "1")
		sb := c.standBy("b")
		before := w.entries()
		w.failOver()
		if a := sb.attached(); a.GetEpoch() != w.row("s").GetEpoch() || a.GetLast() != seq {
			t.Fatalf("%v", a)
		}
		other.returnTo("b").attached()
		sb.request(seq, seq-1, "incr", "k")
		sb.ok(seq, "1")
		sb.underLease(sb.query("get", "k"), w.state("s", "k"))
		if n := w.entries() - before; n != 2 {
			t.Errorf("%d entries, want the fence and the Inherit", n)
		}
		sb.ok(sb.write("incr", "k"), "2")
	})
}

func TestNewOwnerWithoutLeaseAsksTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a", "b")
		c := w.open("a", "s", false)
		w.failOver()
		clear(w.leases.left)
		if a := c.returnTo("b").attached(); wire.IsInherited(a.GetNumber()) {
			t.Errorf("%v", a)
		}
	})
}

// The new owner's replica still shows the inherited attachment, after the client has written and left (F2).
func TestNewOwnerDoesNotResumeFromAStaleReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a", "b")
		w.partial.Store(false)
		c := w.open("a", "s", false)
		c.ok(c.write("put", "k=old"), "k")
		w.failOver()
		w.replicas["b"].Pause()
		defer w.replicas["b"].Resume()
		c = c.returnTo("b")
		c.attached()
		c.ok(c.write("put", "k=new"), "k")
		c.hangUp()
		synctest.Wait()
		c = c.returnTo("b")
		if a := c.attached(); a.GetLast() != c.last {
			t.Fatalf("the last write is %d: %v", c.last, a)
		}
		c.ok(c.query("get", "k"), "new")
	})
}

func TestRevokedClientDoesNotResume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a", "b")
		c := w.open("a", "s", false)
		w.failOver()
		w.must(&wire.Command{Kind: &wire.Command_ReplaceSecret{ReplaceSecret: &wire.ReplaceSecret{
			Session: "s", FirstEpoch: w.row("s").GetFirstEpoch(), SecretHash: wire.HashSecret(fresh(32)),
		}}})
		c.returnTo("b").bye(wire.Code_BAD_SECRET)
	})
}

// A client that stays away is detached when its time is over, and not before (F3).
func TestAbsentClientIsDetachedInTime(t *testing.T) {
	for name, use := range map[string]func(w *world, present *client){
		"inactive":          func(*world, *client) {},
		"a listener":        func(w *world, c *client) { w.listenAt("b", c).attached() },
		"another's session": func(w *world, c *client) { c.returnTo("b").attached() },
	} {
		t.Run(name, inBubble(func(t *testing.T) {
			w := newWorld(t, "a", "b")
			c := w.open("a", "s", true)
			absent := c.join()
			isAttached := func(c *client) bool {
				synctest.Wait()
				for _, a := range w.row("s").GetAttachments() {
					if string(a.GetClient()) == string(c.instance) {
						return true
					}
				}
				return false
			}
			w.failOver()
			use(w, c)
			w.clock.run(migrate.ReconnectMin - time.Second)
			if !isAttached(absent) {
				t.Fatal("the client had no time to return")
			}
			w.clock.run(2 * time.Second)
			if isAttached(absent) {
				t.Error("the absent client is still attached")
			}
			if got, want := isAttached(c), name == "another's session"; got != want {
				t.Errorf("the other client is attached: %v, want %v", got, want)
			}
			absent.returnTo("b").attached()
		}))
	}
}

func TestAbsentClientsGiveWayToNewOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a", "b")
		c := w.open("a", "s", true)
		for range wire.ClientWindowsMax - 1 {
			c.join()
		}
		w.failOver()
		c = c.returnTo("b")
		c.attached()
		for range wire.ClientWindowsMax - 1 {
			newcomer := w.newClient("s", c.secret)
			newcomer.attach("b", true)
			newcomer.attached()
		}
		c.ok(c.write("put", "k=1"), "k")
	})
}

// A snapshot reports no events, so the new owner must look for inherited attachments.
func TestAbsentClientIsDetachedAfterASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a", "b")
		w.open("a", "s", false)
		w.replicas["b"].Pause()
		w.failOver()
		w.replicas["b"].InstallSnapshot()
		w.replicas["b"].Resume()
		w.clock.waitFor(t, time.Second, func() bool { return len(w.row("s").GetAttachments()) == 0 })
	})
}

// The client returns while the Detach of its inherited attachment is on its way (S7).
func TestClientReturnsBehindItsDetach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a", "b")
		c := w.open("a", "s", false)
		w.failOver()
		gate := w.log.Hold(memlog.Any)
		w.clock.run(migrate.ReconnectMin + time.Second)
		detach := gate.Next(t)
		gate.Lift()
		c = c.returnTo("b")
		synctest.Wait()
		detach.Apply().Answer()
		c.attached()
		c.ok(c.write("put", "k=1"), "k")
	})
}
