package store

import (
	"fmt"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func repeatedOpen(c *wire.Command) *wire.Command {
	return with(c, func(c *wire.Command) { c.GetOpen().Again = true })
}

// TestRefusedOpenStaysRefused: the first copy of an Open arrives through another node, after the second was refused.
func TestRefusedOpenStaysRefused(t *testing.T) {
	h := newHarness(t)
	first := h.openCmd("s", "w1")
	h.ok(limitsCmd(1))
	if res := h.do(repeatedOpen(first)); res.Code != wire.Code_BUDGET_EXCEEDED {
		t.Fatal(res)
	}
	h.ok(limitsCmd(1 << 30))
	h.refuse(wire.Code_BUDGET_EXCEEDED, first)
	if code := h.s.MissingSessionCode("s"); code != wire.Code_UNKNOWN_SESSION {
		t.Errorf("the session that never existed is %v", code)
	}
	// The same open token, with another secret.
	h.ok(with(first, func(c *wire.Command) { c.GetOpen().SecretHash = []byte("other") }))
}

func TestRefusedOpensAreBounded(t *testing.T) {
	h := newHarness(t)
	h.ok(limitsCmd(1))
	var opens []*wire.Command
	for i := range refusedOpensMax {
		opens = append(opens, repeatedOpen(h.openCmd(fmt.Sprint(i), "w1")))
	}
	h.entry(opens...)
	h.refuse(wire.Code_RETRY, repeatedOpen(h.openCmd("s", "w1")))
	h.refuse(wire.Code_BUDGET_EXCEEDED, h.openCmd("s", "w1"))
	h.tick(2 * state.ClosedMemoryUS)
	if h.s.RefusedOpens() != 0 || h.s.RowBytes() != 0 {
		t.Errorf("%d records of %d bytes remain", h.s.RefusedOpens(), h.s.RowBytes())
	}
}

func TestLateLiftLeavesALaterRevocation(t *testing.T) {
	h := newHarness(t)
	h.ok(revokeCmd("", "eve", 5, 0))
	lift := liftIdentityCmd("eve")
	h.ok(lift)
	h.ok(revokeCmd("", "eve", 6, 0))
	if res := h.refuse(wire.Code_CHANGE_MISMATCH, lift); res.Current != 6 {
		t.Errorf("the refusal names the revocation %d, want 6", res.Current)
	}
}
