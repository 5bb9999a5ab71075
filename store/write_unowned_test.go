package store

import (
	"fmt"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// unownedCmd is a back end's Write under a new key, which opens the session "s" if there is none.
func (h *harness) unownedCmd(a *wire.SessionAttributes, changes ...*wire.Change) *wire.Command {
	call := &wire.NodeCall{Key: fmt.Sprint(h.index, a, changes), Caller: &wire.ExternalCaller{Credential: "site", Backend: true}}
	origin := &wire.UnownedOrigin{Record: wire.NewKeyedCall("s", call)}
	if !h.s.HasSession("s") {
		origin.Open = &wire.UnownedOpen{Token: "site"}
	}
	return &wire.Command{Kind: &wire.Command_Write{Write: &wire.Write{
		Session: "s", Origin: &wire.Write_Unowned{Unowned: origin}, Seen: h.s.Row("s").GetChange(),
		Changes: changes, Attributes: a, Reply: &wire.Reply{},
	}}}
}

func TestUnownedWriteNeedsTheSleepingSessionThatItSaw(t *testing.T) {
	h := newHarness(t)
	open, rival := h.unownedCmd(nil, put("a", "1")), h.unownedCmd(nil, put("a", "2"))
	h.ok(open)
	h.duplicate(open)
	h.refuse(wire.Code_SEQ_MISMATCH, rival)
	stale := h.unownedCmd(nil, put("a", "3"))
	h.ok(h.unownedCmd(nil, put("a", "4")))
	h.refuse(wire.Code_SEQ_MISMATCH, stale)
	h.refuse(wire.Code_BAD_REQUEST, with(h.unownedCmd(nil), func(c *wire.Command) { c.GetWrite().Pushes = [][]byte{nil} }))
	h.refuse(wire.Code_BAD_REQUEST, h.unownedCmd(&wire.SessionAttributes{}))
	h.ok(h.assignCmd("s", "w1"))
	h.refuse(wire.Code_STALE_EPOCH, h.unownedCmd(nil, put("a", "5")))
	h.ok(h.closeCmd("s"))
	h.duplicate(open)
}

func TestRefusedUnownedWriteOpensNothing(t *testing.T) {
	h := newHarness(t)
	h.refuse(wire.Code_BAD_KEY, h.unownedCmd(nil, put("", "1")))
	h.useUpBudget(2 * wire.SessionBytesFixed)
	h.refuse(wire.Code_BUDGET_EXCEEDED, h.unownedCmd(nil, put("a", string(make([]byte, wire.SessionBytesFixed)))))
	h.ok(h.unownedCmd(nil, put("a", "1")))
	h.useUpBudget(0)
	h.ok(h.unownedCmd(nil, del("a")))
}

func TestDeadlineEndsASessionInUse(t *testing.T) {
	h := newHarness(t)
	h.attached()
	h.ok(with(h.nodeCallCmd("s"), func(c *wire.Command) {
		c.GetWrite().Attributes = &wire.SessionAttributes{TtlUs: wire.TTLNeverUS, DeadlineUs: h.time + second}
	}))
	h.tick(second - 1)
	h.refuse(wire.Code_RETRY, h.expireCmd("s"))
	h.tick(1)
	h.refuse(wire.Code_SESSION_EXPIRED, h.nodeCallCmd("s"))
	h.ok(with(h.expireCmd("s"), func(c *wire.Command) { c.GetExpire().Announce = true }))
	if h.s.HasSession("s") {
		t.Error("the session has outlived its deadline")
	}
}

// S16: an id is free from the deadline on, also before the command Expire has come.
func TestOpenAfterTheDeadlineMakesANewSession(t *testing.T) {
	h := newHarness(t)
	h.attached()
	h.ok(with(h.nodeCallCmd("s"), func(c *wire.Command) {
		c.GetWrite().Attributes = &wire.SessionAttributes{TtlUs: wire.TTLNeverUS, DeadlineUs: h.time + second}
	}))
	h.tick(second)
	h.ok(with(h.openCmd("s", "w1"), func(c *wire.Command) { c.GetOpen().Nonce = []byte("another nonce") }))
	h.ok(h.nodeCallCmd("s"))
}
