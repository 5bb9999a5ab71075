package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// ranCmd is the outcome of the handler of the alarm of that name, as it is set now.
func (h *harness) ranCmd(session, name string, changes ...*wire.Change) *wire.Command {
	h.t.Helper()
	r := h.row(session)
	id := &wire.TimerID{Name: name}
	ran := &wire.Timer{Id: id, Set: h.s.Timer(h.s.Header(session), id).GetSet()}
	w := &wire.Write{Session: session, Epoch: r.Epoch, Owner: r.Owner, Changes: changes, Origin: fromTimer(ran)}
	return &wire.Command{Kind: &wire.Command_Write{Write: w}}
}

func (h *harness) setAlarm(seq uint64, name string, after uint64) *wire.Command {
	return with(h.writeCmd("s", "c", seq, seq-1), func(c *wire.Command) {
		c.GetWrite().Timers = []*wire.TimerChange{{Id: &wire.TimerID{Name: name}, AfterUs: after, Payload: []byte("p")}}
	})
}

// An alarm takes effect once, even if its Write is repeated, delayed, or from a former
// owner.
func TestAlarmTakesEffectOnce(t *testing.T) {
	h := newHarness(t).attached()
	h.ok(h.setAlarm(1, "a", 5*second))
	ran := h.ranCmd("s", "a", put("n", "1"))
	h.tick(6 * second)
	h.ok(ran)
	h.duplicate(ran)
	h.ok(h.setAlarm(2, "a", 5*second))
	h.tick(6 * second)
	h.duplicate(ran) // it was set again: the delayed outcome is not that alarm's
	again := h.ranCmd("s", "a", put("n", "2"))
	h.ok(fenceCmd(h.owner("w1")))
	h.ok(h.assignCmd("s", "w2"))
	h.refuse(wire.Code_STALE_EPOCH, again)
	h.ok(h.ranCmd("s", "a", put("n", "3")))
	if got := string(h.row("s").State[0].Value); got != "3" {
		t.Errorf("n is %s", got)
	}
}

// TestAlarmIsNotAppliedEarly: the log refuses the outcome of an alarm that is not due.
func TestAlarmIsNotAppliedEarly(t *testing.T) {
	h := newHarness(t).attached()
	h.ok(h.setAlarm(1, "a", 5*second))
	ran := h.ranCmd("s", "a", put("n", "1"))
	h.tick(4 * second)
	h.refuse(wire.Code_RETRY, ran)
	h.tick(2 * second)
	h.ok(ran)
}

// TestAlarmKeepsSession: a session lives until its last alarm has run, and then for its TTL.
func TestAlarmKeepsSession(t *testing.T) {
	h := newHarness(t).attached()
	h.ok(h.setAlarm(1, "a", 2*ttl))
	h.ok(h.detachCmd("s", 1))
	h.tick(3 * ttl)
	h.refuse(wire.Code_RETRY, h.expireCmd("s"))
	h.ok(h.ranCmd("s", "a"))
	h.refuse(wire.Code_RETRY, h.expireCmd("s"))
	h.tick(ttl)
	h.ok(h.expireCmd("s"))
}

// DueSessions returns only the given owner's sessions, in the order in which their alarms
// are due.
func TestDueSessions(t *testing.T) {
	h := newHarness(t)
	for i, after := range []uint64{30, 10, 20} {
		id := fmt.Sprint("s", i)
		h.open(id, "w1")
		h.ok(h.attachCmd(id, "c", 1))
		h.ok(with(h.writeCmd(id, "c", 1, 0), func(c *wire.Command) {
			c.GetWrite().Timers = []*wire.TimerChange{
				{Id: &wire.TimerID{Name: "later"}, AfterUs: ttl},
				{Id: &wire.TimerID{Name: "a"}, AfterUs: after * second},
			}
		}))
	}
	due := func(worker string, after uint64) []string {
		return h.s.DueSessions(h.owner(worker), 0, h.time+after*second)
	}
	if got := due("w1", 25); !slices.Equal(got, []string{"s1", "s2"}) {
		t.Errorf("due at w1: %v", got)
	}
	if got := due("w2", 60); len(got) != 0 {
		t.Errorf("due at w2: %v", got)
	}
}

// Timers of different kinds do not replace each other, whatever their names.
func TestKindSeparatesTimers(t *testing.T) {
	h := newHarness(t).attached()
	h.ok(with(h.writeCmd("s", "c", 1, 0), func(c *wire.Command) {
		for kind := range wire.TimerKind_name {
			c.GetWrite().Timers = append(
				c.GetWrite().Timers,
				&wire.TimerChange{Id: &wire.TimerID{Kind: wire.TimerKind(kind), Name: "baton.close"}},
			)
		}
	}))
	h.tick(second)
	h.ok(h.ranCmd("s", "baton.close"))
	if r := h.row("s"); len(r.Timers) != len(wire.TimerKind_name)-1 || r.Closing {
		t.Errorf("timers %v, closing %v", r.Timers, r.Closing)
	}
}

// A member that does not receive, or a detached client, blocks neither an alarm nor
// another member.
func TestFullOutboxDropsOldest(t *testing.T) {
	h := newHarness(t)
	h.openShared("s", "w1")
	h.ok(h.attachCmd("s", "c", 1))
	h.ok(h.attachCmd("s", "slow", 2))
	for seq := uint64(1); seq <= wire.OutboxMax+5; seq++ {
		h.ok(with(h.writeCmd("s", "c", seq, seq-1), func(c *wire.Command) {
			c.GetWrite().Pushes, c.GetWrite().GetClient().Ack, c.GetWrite().GetClient().PushAck = [][]byte{{byte(seq)}}, seq, seq-1
		}))
	}
	if out := h.row("s").Outbox; len(out) != wire.OutboxMax || out[0].Seq != 6 {
		t.Fatalf("%d pushes are kept, from %d on", len(out), out[0].Seq)
	}
	h.ok(h.setAlarm(wire.OutboxMax+6, "a", 1))
	h.ok(h.detachCmd("s", 1))
	h.ok(h.detachCmd("s", 2))
	h.tick(second)
	h.ok(with(h.ranCmd("s", "a"), func(c *wire.Command) { c.GetWrite().Pushes = [][]byte{{1}, {2}} }))
	if out := h.row("s").Outbox; len(out) != wire.OutboxMax || out[0].Seq != 8 {
		t.Fatalf("%d pushes are kept, from %d on", len(out), out[0].Seq)
	}
}

func TestLevelOfNewerBuild(t *testing.T) {
	c := &wire.Command{Kind: &wire.Command_RaiseLevel{RaiseLevel: &wire.RaiseLevel{Level: wire.FeatureLevel + 1}}}
	if CanApply(c) {
		t.Error("this build would apply what it does not know")
	}
}
