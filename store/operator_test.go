package store

import (
	"fmt"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// TestPagesGoOn lists all sessions page by page, while some are opened and closed.
func TestPagesGoOn(t *testing.T) {
	h := newHarness(t)
	for _, id := range []string{"a", "b1", "b2", "b3", "b4", "c"} {
		h.open(id, "w1")
	}
	h.open("b0", "w2")
	lists := map[string]func(state.Page) []state.Summary{
		"a b0 b1 b2 b3 b4 c": h.s.Sessions,
		"a b1 b2 b3 b4 c":    func(p state.Page) []state.Summary { return h.s.SessionsOf("w1", p) },
		"":                   h.s.OwnerlessSessions,
	}
	for all, list := range lists {
		for _, prefix := range []string{"", "b", "b2", "d"} {
			var want, got []string
			for id := range strings.FieldsSeq(all) {
				if strings.HasPrefix(id, prefix) {
					want = append(want, id)
				}
			}
			for p := (state.Page{Prefix: prefix, Limit: 2}); ; p.After = got[len(got)-1] {
				page := ids(list(p))
				if len(page) == 0 {
					break
				}
				got = append(got, page...)
			}
			if fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("prefix %q: %v, want %v", prefix, got, want)
			}
		}
	}
	h.ok(h.closeCmd("b2"))
	if got := ids(h.s.Sessions(state.Page{Prefix: "b", After: "b2", Limit: 9})); strings.Join(got, " ") != "b3 b4" {
		t.Errorf("after a session that was closed: %v", got)
	}
}

// TestDiskBudgetChanges fills a cluster, and makes space by raising the budget.
func TestDiskBudgetChanges(t *testing.T) {
	h := newHarness(t)
	h.open("s", "w1")
	h.refuse(wire.Code_BAD_REQUEST, limitsCmd(0))
	h.ok(limitsCmd(h.s.RowBytes())) // a budget below current usage would work too
	h.duplicate(limitsCmd(h.s.RowBytes()))
	h.refuse(wire.Code_BUDGET_EXCEEDED, h.openCmd("t", "w1"))
	h.ok(limitsCmd(1 << 30))
	h.open("t", "w1")
}

// An audit record outlives its session, and repeated actions do not push out other
// records.
func TestActsAreRememberedAndBounded(t *testing.T) {
	h := newHarness(t)
	h.refuse(wire.Code_UNKNOWN_SESSION, actCmd("s", "read"))
	h.open("s", "w1")
	h.ok(actCmd("s", "disconnect"))
	for range 2 * wire.OperatorActsMax {
		h.ok(actCmd("s", "read"))
	}
	h.ok(actCmd("s", "close"))
	h.ok(h.closeCmd("s"))
	var got []string
	for _, a := range h.s.AuditRecords("s") {
		got = append(got, fmt.Sprintf("%s %d", a.Act, a.Times))
	}
	if want := fmt.Sprintf("disconnect 1 read %d close 1", 2*wire.OperatorActsMax); strings.Join(got, " ") != want {
		t.Fatalf("%v, want %s", got, want)
	}
	h.open("t", "w1")
	for i := range wire.OperatorActsMax {
		h.ok(actCmd("t", fmt.Sprint("act ", i)))
	}
	if len(h.s.AuditRecords("s")) != 0 || len(h.s.AuditRecords("t")) != wire.OperatorActsMax {
		t.Fatalf("%d acts on record, %d of them on s", len(h.s.AuditRecords("")), len(h.s.AuditRecords("s")))
	}
}
