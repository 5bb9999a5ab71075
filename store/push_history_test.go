package store

import (
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// push commits count pushes of size bytes in one Write.
func (h *harness) push(id string, count, size int) {
	h.t.Helper()
	h.ok(with(h.nodeCallCmd(id), func(c *wire.Command) { c.GetWrite().Pushes = slices.Repeat([][]byte{make([]byte, size)}, count) }))
}

// wantHistory reads a session's history in small steps, and compares it with the seqs in [first, next).
func (h *harness) wantHistory(id string, first, next uint64) {
	h.t.Helper()
	for after := uint64(0); ; {
		pushes, gotNext := h.s.PushesAfter(id, after, 1000)
		for _, p := range pushes {
			if after = p.Seq; after != first {
				h.t.Fatalf("push %d, want %d", after, first)
			}
			first++
		}
		if len(pushes) > 0 {
			continue
		}
		if first != next || gotNext != next {
			h.t.Fatalf("the history ends before %d and the next push is %d, want %d", first, gotNext, next)
		}
		return
	}
}

func TestPushHistoryIsBoundedAndHasNoHoles(t *testing.T) {
	h := newHarness(t)
	h.open("many", "w1")
	h.open("large", "w1")
	for range 17 {
		h.push("many", 256, 0)
	}
	h.wantHistory("many", 257, 17*256+1)
	for range 3 {
		h.push("large", 1, wire.PastPushBytesMax/2)
	}
	h.wantHistory("large", 2, 4)

	h.ok(limitsCmd(wire.PushHistoryDivisor * h.s.PushHistoryBytes()))
	h.push("large", 1, 0)
	h.wantHistory("large", 2, 5)
	h.wantHistory("many", 258, 17*256+1)

	h.tick(state.PushLifeUS + 1)
	h.tick(1)
	h.wantHistory("large", 5, 5)
	if size := h.s.PushHistoryBytes(); size != 0 {
		t.Errorf("%d bytes have outlived their time", size)
	}
}

func TestLargePushMakesSpaceAtOnce(t *testing.T) {
	h := newHarness(t)
	for _, id := range []string{"a", "b"} {
		h.open(id, "w1")
		for range wire.PastPushesMax / wire.OutboxMax {
			h.push(id, wire.OutboxMax, 0)
		}
	}
	limit := h.s.PushHistoryBytes()
	h.ok(limitsCmd(wire.PushHistoryDivisor * limit))
	h.open("large", "w1")
	h.push("large", 1, wire.ValueBytesMax)
	if h.s.PushHistoryBytes() > limit {
		t.Errorf("the history has %d bytes, above its limit of %d", h.s.PushHistoryBytes(), limit)
	}
}

func TestPushHistoryOfEndedSession(t *testing.T) {
	h := newHarness(t)
	first := h.open("s", "w1").FirstEpoch
	h.push("s", 2, 1)
	h.ok(h.closeCmd("s"))
	h.ok(with(h.openCmd("s", "w1"), func(c *wire.Command) { c.GetOpen().Nonce = []byte("again") }))
	h.wantHistory("s", 1, 1)
	if last := h.s.PastPushes(first, 1, 1000); len(last) != 1 || last[0].Seq != 2 {
		t.Errorf("the last pushes of the ended session: %v", last)
	}
}
