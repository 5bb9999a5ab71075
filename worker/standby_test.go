package worker

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/rig"
)

// standBy opens a second stream of the client, at another worker, that stands by.
func (c *client) standBy(worker string) *client {
	c.t.Helper()
	sb := c.asks(worker, c.epochSeen())
	sb.until("Standing", func(f *wire.ServerFrame) bool { return f.GetStanding() != nil })
	return sb
}

func (c *client) asks(worker string, epoch uint64) *client {
	sb := &client{w: c.w, t: c.t, session: c.session, secret: c.secret, instance: c.instance, last: c.last, seq: c.seq}
	sb.serve(worker, &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Session: c.session, Instance: c.instance, Secret: c.secret, Standby: true, Epoch: epoch,
	}}})
	return sb
}

func (c *client) epochSeen() uint64 { return c.w.row(c.session).GetEpoch() }

func (w *world) assign(session, worker string) *wire.Result {
	w.t.Helper()
	return w.assignAfter(session, worker, false)
}

func (w *world) assignAfter(session, worker string, processEnded bool) *wire.Result {
	w.t.Helper()
	return w.must(&wire.Command{Kind: &wire.Command_Assign{Assign: &wire.Assign{
		Session:      session,
		Replaces:     w.row(session).GetEpoch(),
		Owner:        w.workers[worker].selfAsOwner(),
		Reason:       "test",
		ProcessEnded: processEnded,
	}}})
}

// begun begins a migration in the log alone.
func (w *world) begun(session, from, to string) *wire.Migration {
	w.t.Helper()
	return w.must(&wire.Command{Kind: &wire.Command_Begin{Begin: &wire.BeginMigration{
		Session:     session,
		SourceEpoch: w.row(session).GetEpoch(),
		Source:      w.workers[from].selfAsOwner(),
		Target:      w.workers[to].selfAsOwner(),
		Nonce:       fresh(16),
		TokenHash:   fresh(32),
		DeadlineUs:  1e9,
	}}}).GetMigration()
}

func TestStandbySpeaksFirst(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	c := w.open("a", "s", false)
	c.ok(c.write("put", "k=1"), "k")
	sb := c.standBy("b")
	lost := c.write("put", "k=2") // applied or not: the client will ask again
	w.fence("a")
	sb.silent()
	w.assign("s", "b")
	a := sb.attached()
	if a.GetEpoch() != w.row("s").GetEpoch() || a.GetNode().GetId() != "b" {
		t.Fatalf("%v", a)
	}
	sb.request(lost, lost-1, "put", "k=2")
	sb.ok(lost, "k")
	sb.seq, sb.last = lost, lost
	sb.ok(sb.write("put", "k=3"), "k")
	if n := len(w.row("s").GetAttachments()); n != 1 {
		t.Fatalf("%d attachments", n)
	}
	sb.hangUp()
	rig.ShortTimeout.Eventually(t, "the session is detached", func() bool { return len(w.row("s").GetAttachments()) == 0 })
	rig.ShortTimeout.Eventually(t, "no client stands by", func() bool { return w.workers["b"].Standbys() == 0 })
}

// TestListenersStandBy: any number of listeners wait at the successor, which speaks first.
func TestListenersStandBy(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	var listeners []*client
	for range 2 * wire.ClientWindowsMax {
		l := w.newClient("s", c.secret)
		l.serve("b", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Session: "s", Instance: l.instance, Secret: l.secret, Standby: true, Listen: true, Epoch: c.epochSeen(),
		}}})
		l.until("Standing", func(f *wire.ServerFrame) bool { return f.GetStanding() != nil })
		listeners = append(listeners, l)
	}
	w.fence("a")
	w.assign("s", "b")
	for _, l := range listeners {
		l.attached()
	}
	if n := len(w.row("s").GetAttachments()); n != 0 {
		t.Errorf("the log has %d attachments", n)
	}
	c.attach("b", false)
	c.attached()
	c.ok(c.write("push", "news"), "")
	for _, l := range listeners {
		if f := l.next(); string(f.GetPush().GetPayload()) != "news" {
			t.Fatalf("a listener got %v", f)
		}
		l.hangUp()
	}
	rig.ShortTimeout.Eventually(t, "no listener stands by", func() bool { return w.workers["b"].Standbys() == 0 })
}

// TestListenerStandsByTwice: of two streams on which a listener waits, the former ends. The
// client may have given up the other one, and would never get an answer.
func TestListenerStandsByTwice(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	former, l := w.newClient("s", c.secret), w.newClient("s", c.secret)
	l.instance = former.instance
	for _, l := range []*client{former, l} {
		l.serve("b", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Session: "s", Instance: l.instance, Secret: l.secret, Standby: true, Listen: true, Epoch: c.epochSeen(),
		}}})
		l.until("Standing", func(f *wire.ServerFrame) bool { return f.GetStanding() != nil })
	}
	former.bye(wire.Code_RETRY)
	w.fence("a")
	w.assign("s", "b")
	l.attached()
}

func TestStandbyIsSentToAnotherOwner(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	c := w.open("a", "s", false)
	sb := c.standBy("b")
	w.fence("a")
	w.assign("s", "c")
	f := sb.until("Redirect", func(f *wire.ServerFrame) bool { return f.GetRedirect() != nil })
	if d := f.GetRedirect(); d.GetOwner().GetId() != "c" || d.GetEpoch() != w.row("s").GetEpoch() {
		t.Fatalf("%v", f)
	}
	rig.ShortTimeout.Eventually(t, "no client stands by", func() bool { return w.workers["b"].Standbys() == 0 })
}

// The owner's new incarnation takes the session back: a crash all the same.
func TestStandbyIsSentToARestartedOwner(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	sb := c.standBy("b")
	w.workers["a"].SetIncarnation(w.register("a", w.workers["a"].Incarnation()).GetEpoch())
	w.assign("s", "a")
	sb.until("Redirect", func(f *wire.ServerFrame) bool { return f.GetRedirect().GetOwner().GetId() == "a" })
}

// A move is no crash: standby clients stay, for the new owner.
func TestStandbyOutlivesAMove(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	c := w.open("a", "s", false)
	sb, target := c.standBy("c"), c.standBy("b")
	c.hangUp()
	w.forgotten("a") // its Detach changes the row
	m := w.begun("s", "a", "b")
	w.must(&wire.Command{Kind: &wire.Command_Pivot{Pivot: &wire.CommitPivot{
		Migration: m.GetId(), Change: w.row("s").GetChange(), Digest: 1, Attested: m.GetId(),
	}}})
	target.bye(wire.Code_RETRY) // it owns the session now
	sb.silent()
	w.fence("b")
	w.assign("s", "c")
	if a := sb.attached(); a.GetEpoch() != w.row("s").GetEpoch() {
		t.Fatalf("%v", a)
	}
}

// The owner after a move is lost before the node at which a client stands by has looked:
// it sees both at once.
func TestStandbyMissesAMove(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	c := w.open("a", "s", false)
	sb := c.standBy("c")
	c.hangUp()
	w.forgotten("a") // its Detach changes the row
	m := w.begun("s", "a", "b")
	var epochs uint64
	w.workers["a"].cfg.View(func(st *state.Reader) { epochs = st.Epochs() })
	for i, res := range w.commit(
		&wire.Command{Kind: &wire.Command_Pivot{Pivot: &wire.CommitPivot{Migration: m.GetId(), Change: w.row("s").GetChange(), Digest: 1, Attested: m.GetId()}}},
		&wire.Command{Kind: &wire.Command_FenceWorker{FenceWorker: &wire.FenceWorker{Id: "b", Incarnation: w.workers["b"].Incarnation(), Reason: "test"}}},
		&wire.Command{Kind: &wire.Command_Assign{Assign: &wire.Assign{Session: "s", Replaces: epochs + 1, Owner: w.workers["c"].selfAsOwner(), Reason: "test"}}},
	) {
		if res.GetCode() != wire.Code_OK {
			t.Fatalf("command %d: %v", i, res)
		}
	}
	if a := sb.attached(); a.GetEpoch() != w.row("s").GetEpoch() {
		t.Fatalf("%v", a)
	}
}

// A standby client that missed the change of owner is notified at once.
func TestLateStandby(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	c := w.open("a", "s", false)
	epoch := c.epochSeen()
	w.fence("a")
	w.assign("s", "b")
	c.asks("c", epoch).until("Redirect", func(f *wire.ServerFrame) bool { return f.GetRedirect().GetOwner().GetId() == "b" })
	c.asks("b", epoch).attached()
}

func TestStandbyRefusals(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.open("a", "s", false)
	intruder := w.newClient("s", fresh(32))
	intruder.asks("b", 0).bye(wire.Code_BAD_SECRET)
	w.newClient("nothing", fresh(32)).asks("b", 0).bye(wire.Code_UNKNOWN_SESSION)
	if n := w.workers["b"].Standbys(); n != 0 {
		t.Fatalf("%d stand by with a wrong secret", n)
	}
	for range wire.ClientWindowsMax {
		c.standBy("b")
	}
	c.asks("b", c.epochSeen()).bye(wire.Code_TOO_MANY)
}

// An instance that attaches by itself is not attached a second time.
func TestStandbyGivesWayToAnAttach(t *testing.T) {
	w := newWorld(t, "a")
	c := w.open("a", "s", false)
	sb := c.standBy("a")
	c.hangUp()
	c.attach("a", false)
	c.attached()
	sb.bye(wire.Code_RETRY)
	c.ok(c.write("put", "k=1"), "k")
}

func TestCloseEndsStandbys(t *testing.T) {
	w := newWorld(t, "a", "b")
	sb := w.open("a", "s", false).standBy("b")
	w.workers["b"].Close()
	sb.bye(wire.Code_SHUTTING_DOWN)
}

// TestClientsAreToldOfTheirSuccessor: clients are notified of another successor when
// the workers change, and of another spread when the node has many more or fewer clients
// than before.
func TestClientsAreToldOfTheirSuccessor(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	var spread atomic.Int64
	w.workers["a"].cfg.Spread = func() Spread {
		return Spread{Members: time.Duration(spread.Load()), Listeners: 9 * time.Duration(spread.Load())}
	}
	c := w.newClient("s", fresh(32))
	c.serve(
		"a",
		&wire.ClientFrame{
			Kind: &wire.ClientFrame_Open{Open: &wire.OpenReq{Session: "s", Secret: c.secret, Nonce: fresh(16), Instance: c.instance}},
		},
	)
	first := c.attached().GetSuccessor().GetId()
	second := map[string]string{"b": "c", "c": "b"}[first]
	if second == "" {
		t.Fatalf("successor %q", first)
	}
	told := func(node string, d time.Duration) {
		t.Helper()
		f := c.until("Successor", func(f *wire.ServerFrame) bool { return f.GetSuccessor() != nil })
		if s := f.GetSuccessor(); s.GetNode().GetId() != node || s.GetSpreadUs() != uint64(d.Microseconds()) {
			t.Fatalf("got %v, want %q, %v", s, node, d)
		}
	}
	was := w.workers[first].Incarnation()
	w.fence(first)
	told(second, 0)
	w.fence(second)
	told("", 0)
	again := w.register(first, was)
	told(first, 0)
	w.moved(first, again.GetEpoch(), "elsewhere")
	f := c.until("Successor", func(f *wire.ServerFrame) bool { return f.GetSuccessor() != nil })
	if f.GetSuccessor().GetNode().GetHost() != "elsewhere" {
		t.Errorf("told %v", f)
	}
	spread.Store(int64(time.Second))
	w.open("a", "another", false)
	told(first, time.Second)
	for _, d := range []time.Duration{0, time.Second * 3 / 2} {
		spread.Store(int64(d))
		w.open("a", fmt.Sprint("with ", d), false)
		u := &w.workers["a"].successors
		u.mu.Lock()
		if u.announced.Members != time.Second {
			t.Errorf("all are notified of %v because one client has come", u.announced.Members)
		}
		u.mu.Unlock()
	}
	for _, d := range []time.Duration{time.Second / 2, 0} { // no client comes or goes that would show it
		spread.Store(int64(d))
		w.clock.advance(reviewEvery)
		told(first, d)
	}
}

// A mass of clients that stand by is attached when the worker gets their
// sessions, and none is left over.
func TestManyStandbys(t *testing.T) { synctest.Test(t, testManyStandbys) }

func testManyStandbys(t *testing.T) {
	w := newWorld(t, "a", "b")
	const n = 300
	var sbs []*client
	for i := range n {
		sbs = append(sbs, w.open("a", fmt.Sprint("s", i), false).standBy("b"))
	}
	w.fence("a")
	var cmds []*wire.Command
	for i := range n {
		id := fmt.Sprint("s", i)
		cmds = append(cmds, &wire.Command{Kind: &wire.Command_Assign{Assign: &wire.Assign{
			Session: id, Replaces: w.row(id).GetEpoch(), Owner: w.workers["b"].selfAsOwner(), Reason: "test",
		}}})
	}
	w.commit(cmds...)
	for _, sb := range sbs {
		sb.attached()
		sb.ok(sb.write("incr", "n"), "1")
	}
}

// P9: a user who has all standby places of a room gives way to another user. P7: a revocation ends
// the user's standbys.
func TestStandbysOfOneUser(t *testing.T) {
	w := newWorld(t, "a", "b")
	secret := w.open("a", "s", true).secret
	standBy := func(identity string) *client {
		c := w.newClient("s", secret)
		c.who.Grant = &wire.Grant{Identity: identity}
		c.serve("b", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Session: "s", Instance: c.instance, Secret: secret, Standby: true,
		}}})
		if f := c.next(); f.GetStanding() == nil {
			t.Fatalf("%s gets %v", identity, f)
		}
		return c
	}
	var eve []*client
	for range wire.ClientWindowsMax {
		eve = append(eve, standBy("eve"))
	}
	standBy("ada")
	eve[0].bye(wire.Code_RETRY)
	w.must(&wire.Command{Kind: &wire.Command_Revoke{Revoke: &wire.Revoke{Identity: "eve", IssuedUs: 1}}})
	w.workers["b"].Enforce("", "eve", nil)
	for _, c := range eve[1:] {
		c.bye(wire.Code_RETRY)
	}
}

// In a large failover, only the first clients may open their next standby stream without a delay.
func TestFewClientsMayStandBySoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a", "b")
		c := w.open("a", "s", false)
		for i := range 2 * soonStandbysPerSecond {
			c = c.returnTo("a")
			if got := c.attached().GetStandBySoon(); got != (i+1 < soonStandbysPerSecond) {
				t.Fatalf("client %d may stand by soon: %v", i, got)
			}
		}
		w.clock.run(time.Second)
		if !c.returnTo("a").attached().GetStandBySoon() {
			t.Error("the quota is still used up")
		}
	})
}
