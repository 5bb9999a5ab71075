package worker

import (
	"maps"
	"testing"
	"testing/synctest"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/worker/handler"
)

func TestQueryWaitsForItsClientsEarlierWrite(t *testing.T) {
	w := newWorld(t, "a")
	c := w.open("a", "s", false)
	g := w.log.Hold(isWrite)
	seq := c.write("put", "k=1")
	p := g.Next(t)
	q := c.query("get", "k")
	c.taken()
	c.silent()
	p.Apply()
	w.log.Flush()
	c.silent()
	p.Answer()
	c.ok(seq, "k")
	c.ok(q, "1")
}

// TestLargestValueCanBeRead: a handler may return it together with a few bytes of its own.
func TestLargestValueCanBeRead(t *testing.T) {
	size := wire.ValueBytesMax + 1000
	w := newWorldWith(t, func(m *testApp) {
		m.HandleRead("large", func(*handler.View, []byte) ([]byte, error) { return make([]byte, size), nil })
	}, "a")
	c := w.open("a", "s", false)
	if r := c.response(c.query("large", "")); r.GetCode() != wire.Code_OK || len(r.GetPayload()) != size {
		t.Errorf("%v %s, %d bytes", r.GetCode(), r.GetMessage(), len(r.GetPayload()))
	}
	size = wire.FrameBytesMax
	if r := c.response(c.query("large", "")); r.GetCode() != wire.Code_REPLY_TOO_LARGE {
		t.Errorf("a reply that fits no frame: %v", r.GetCode())
	}
}

// TestCallOfAListener is refused, and settled: the client need not repeat or cancel it.
func TestCallOfAListener(t *testing.T) {
	w := newWorld(t, "a")
	c := w.newClient("s", w.open("a", "s", false).secret)
	c.serve("a", &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Session: "s", Instance: c.instance, Secret: c.secret, Listen: true,
	}}})
	c.attached()
	if r := c.response(c.write("put", "k=1")); r.GetCode() != wire.Code_NOT_READ_ONLY || !r.GetSettled() {
		t.Errorf("answered %v", r)
	}
}

// TestQueryDoesNotRevealAnUncommittedWrite of another client.
func TestQueryDoesNotRevealAnUncommittedWrite(t *testing.T) {
	w := newWorld(t, "a")
	c := w.open("a", "s", true)
	other := w.newClient("s", c.secret)
	other.attach("a", true)
	other.attached()
	g := w.log.Hold(isWrite)
	c.write("put", "k=1")
	p := g.Next(t)
	other.ok(other.query("get", "k"), "none")
	p.Apply().Answer()
	c.ok(1, "k")
	other.ok(other.query("get", "k"), "1")
}

// TestQueryIsNotOlderThanAPush: another node's event stream has the push as soon as the log has applied it.
func TestQueryIsNotOlderThanAPush(t *testing.T) {
	inBubble(func(t *testing.T) {
		w := newWorld(t, "a")
		c := w.open("a", "s", true)
		other := w.newClient("s", c.secret)
		other.attach("a", true)
		other.attached()
		g := w.log.Hold(isWrite)
		c.write("announce", "1")
		applied := g.Next(t).Apply()
		ofClient := other.query("get", "n")
		ofNode := w.sendFromNode("a", "a", queryOfN())
		synctest.Wait()
		applied.Answer()
		other.ok(ofClient, "1")
		wantOutcomes(t, <-ofNode, wire.Code_OK, "1")
	})(t)
}

// TestQueryWaitsForItsMarker, which names the incarnation of the activation.
func TestQueryWaitsForItsMarker(t *testing.T) {
	w := newWorld(t, "a")
	c := w.open("a", "s", false)
	g := w.log.Hold(isMarker)
	q := c.query("get", "k")
	p := g.Next(t)
	if got := p.Commands[0].GetReadMarker().GetOwner().GetIncarnation(); got != w.workers["a"].Incarnation() {
		t.Fatalf("incarnation %d", got)
	}
	p.Apply()
	w.log.Flush()
	c.silent()
	p.Answer()
	c.ok(q, "none")
}

// TestQueryIsNotAnsweredOnceDisplaced: what ran before is worth nothing if the
// client is attached no more when the marker comes back.
func TestQueryIsNotAnsweredOnceDisplaced(t *testing.T) {
	w := newWorld(t, "a")
	c := w.open("a", "s", false)
	g := w.log.Hold(isMarker)
	c.query("get", "k")
	p := g.Next(t)
	other := w.newClient("s", c.secret)
	other.attach("a", true)
	other.attached()
	c.bye(wire.Code_DISPLACED)
	p.Apply().Answer()
	w.log.Flush()
	other.seq = 0
	g.Lift()
	other.ok(other.query("get", "k"), "none")
	c.silent()
}

// An attach keeps the activation, and so the queries that run on it.
func TestAttachDisturbsNoQuery(t *testing.T) {
	w := newWorld(t, "a")
	c := w.open("a", "s", true)
	g := w.log.Hold(isMarker)
	q := c.query("get", "k")
	p := g.Next(t)
	other := w.newClient("s", c.secret)
	other.attach("a", true)
	other.attached()
	p.Apply().Answer()
	c.ok(q, "none")
}

// TestOvertakenQueryIsRefusedUnderTheEpoch: the activation is built again
// while a query waits for its marker. The refusal names the epoch: the
// client passes over answers of lower ones, and would wait for ever.
func TestOvertakenQueryIsRefusedUnderTheEpoch(t *testing.T) {
	w := newWorld(t, "a")
	c := w.open("a", "s", true)
	g := w.log.Hold(isMarker)
	q := c.query("get", "k")
	p := g.Next(t)
	w.rebuild()
	epoch := c.at.GetEpoch()
	p.Apply().Answer()
	if r := c.response(q); r.GetCode() != wire.Code_RETRY || r.GetEpoch() != epoch || epoch == 0 {
		t.Fatalf("%v, want RETRY under epoch %d", r, epoch)
	}
}

// TestQueryOfAnOverIncarnationIsRefused: the incarnation is over.
func TestQueryOfAnOverIncarnationIsRefused(t *testing.T) {
	w := newWorld(t, "a")
	c := w.open("a", "s", false)
	g := w.log.Hold(isMarker)
	c.query("get", "k")
	p := g.Next(t)
	w.replicas["a"].DropEvents() // the worker does not hear of it but by the marker
	w.fence("a")
	p.Apply().Answer()
	f := c.next()
	if code := f.GetResponse().GetCode(); f.GetBye() == nil && code != wire.Code_RETRY {
		t.Fatalf("%v", f)
	}
	rig.ShortTimeout.Eventually(t, "the incarnation is dropped", func() bool { return w.workers["a"].Incarnation() == 0 })
}

func TestQueriesShareMarkers(t *testing.T) {
	w := newWorld(t, "a")
	c := w.open("a", "s", false)
	g := w.log.Hold(isMarker)
	var seqs []uint64
	for range 50 {
		seqs = append(seqs, c.query("get", "k"))
	}
	c.taken()
	first := g.Next(t)
	g.None(t)
	first.Apply().Answer()
	second := g.Next(t)
	g.None(t)
	second.Apply().Answer()
	for _, seq := range seqs {
		_ = seq // answered in the order of their markers, which is not theirs
		if f := c.next(); f.GetResponse().GetCode() != wire.Code_OK || !f.GetResponse().GetSettled() {
			t.Fatalf("%v", f)
		}
	}
}

func TestQueriesAreBounded(t *testing.T) {
	w := newWorld(t, "a")
	c := w.open("a", "s", false)
	g := w.log.Hold(isMarker)
	for range readsMax {
		c.query("get", "k")
	}
	c.taken()
	c.silent()
	over := c.query("get", "k")
	if r := c.response(over); r.GetCode() != wire.Code_TOO_MANY {
		t.Fatalf("%v", r)
	}
	one := g.Next(t)
	g.Lift()
	one.Apply().Answer()
	for range readsMax {
		if r := c.next().GetResponse(); r.GetCode() != wire.Code_OK {
			t.Fatalf("%v", r)
		}
	}
	c.ok(c.query("get", "k"), "none")
}

func TestQueryOutcomes(t *testing.T) {
	w := newWorld(t, "a")
	c := w.open("a", "s", false)
	for method, want := range map[string]wire.Code{
		"put": wire.Code_NOT_READ_ONLY, "nothing": wire.Code_UNKNOWN_METHOD, "readpanic": wire.Code_HANDLER_PANIC,
	} {
		if r := c.response(c.query(method, "k=1")); r.GetCode() != want || !r.GetSettled() {
			t.Errorf("%s: %v", method, r)
		}
	}
	// A read-only method that is called, not queried, commits its reply.
	c.ok(c.write("get", "k"), "none")
	want := map[wire.Code]uint64{wire.Code_NOT_READ_ONLY: 1, wire.Code_UNKNOWN_METHOD: 1, wire.Code_HANDLER_PANIC: 1, wire.Code_OK: 1}
	if got := w.workers["a"].Outcomes(); !maps.Equal(got, want) {
		t.Errorf("counted %v", got)
	}
}
