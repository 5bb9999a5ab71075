package store

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// deliverCmd is the outcome of the first message in a session's inbox.
func (h *harness) deliverCmd(id string, change func(*wire.Write)) *wire.Command {
	r := h.row(id)
	w := &wire.Write{
		Session: id,
		Epoch:   r.Epoch,
		Owner:   r.Owner,
		Origin:  &wire.Write_Delivery{Delivery: &wire.Delivery{Id: h.s.Inbox(id, 0, 1)[0].Id}},
	}
	change(w)
	return &wire.Command{Kind: &wire.Command_Write{Write: w}}
}

// sendTo has a new session send messages to id.
func (h *harness) sendTo(id string, messages int) {
	h.open("sender", "w1")
	h.ok(h.attachCmd("sender", "c", 1))
	h.ok(with(h.writeCmd("sender", "c", 1, 0), func(c *wire.Command) {
		for range messages {
			c.GetWrite().Sends = append(c.GetWrite().Sends, &wire.Message{To: id, Method: "m"})
		}
	}))
}

func TestMessagesTakeEffectOnceAndInOrder(t *testing.T) {
	h := newHarness(t)
	h.open("s", "w1")
	h.sendTo("s", 2)
	first := h.deliverCmd("s", func(*wire.Write) {})
	h.refuse(wire.Code_SEQ_MISMATCH, h.deliverCmd("s", func(w *wire.Write) { w.GetDelivery().Id++ }))
	h.ok(first)
	h.duplicate(first)
}

// A Write of any origin is refused if it names no state, or if another Write has overtaken it.
func TestWriteOfEarlierStateIsRefused(t *testing.T) {
	h := newHarness(t).attached()
	h.sendTo("s", 1)
	h.ok(h.setAlarm(1, "a", 1))
	h.tick(second)
	for _, delayed := range []*wire.Command{
		h.writeCmd("s", "c", 2, 1), h.nodeCallCmd("s"), h.ranCmd("s", "a"), h.deliverCmd("s", func(*wire.Write) {}), h.hookCmd(func(*wire.Write) {}),
	} {
		delayed.GetWrite().Seen = 0
		h.index++
		if res, _ := h.s.Apply(h.index, &wire.Entry{Commands: []*wire.Command{delayed}}); res[0].Code != wire.Code_SEQ_MISMATCH {
			t.Errorf("%v: %v", delayed, res[0])
		}
		delayed.GetWrite().Seen = h.row("s").Change
		h.ok(h.hookCmd(func(w *wire.Write) { w.Changes = []*wire.Change{put("k", "new")} }))
		h.refuse(wire.Code_SEQ_MISMATCH, delayed)
	}
}

// The hook comes after earlier messages, and then nothing but the hook ends or revives the session.
func TestAnnouncedExpiry(t *testing.T) {
	h := newHarness(t)
	h.open("s", "w1")
	h.sendTo("s", 1)
	announce := with(h.expireCmd("s"), func(c *wire.Command) { c.GetExpire().Announce = true })
	h.tick(2 * ttl)
	h.ok(announce)
	h.ok(h.deliverCmd("s", func(*wire.Write) {}))
	h.tick(2 * ttl)
	h.ok(announce)
	h.ok(h.deliverCmd("s", func(w *wire.Write) { w.GetDelivery().Stays = true }))
	h.tick(100 * ttl)
	h.refuse(wire.Code_RETRY, h.expireCmd("s"))
	h.refuse(wire.Code_RETRY, h.attachCmd("s", "c", 1))
	h.refuse(wire.Code_RETRY, h.nodeCallCmd("s"))
	h.ok(h.deliverCmd("s", func(*wire.Write) {}))
	if h.s.HasSession("s") {
		t.Error("the session outlives its hook")
	}
}
