package store

import (
	"slices"
	"strconv"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// hookCmd is the Write of a hook of the session "s".
func (h *harness) hookCmd(change func(*wire.Write)) *wire.Command {
	r := h.row("s")
	w := &wire.Write{Session: "s", Epoch: r.Epoch, Owner: r.Owner, Origin: fromHook(), Seen: r.Change}
	change(w)
	return &wire.Command{Kind: &wire.Command_Write{Write: w}}
}

func (h *harness) memberCmd(id string, leaves bool) *wire.Command {
	return h.hookCmd(func(w *wire.Write) { w.Members = []*wire.MemberChange{{Member: &wire.Member{Id: id}, Delete: leaves}} })
}

// A session with a member, or one that is closing, does not expire, and its owner finds it.
func TestMembersAndClosingKeepSessionDue(t *testing.T) {
	h := newHarness(t)
	h.open("s", "w1")
	wantDue := func(want ...string) {
		t.Helper()
		got := h.s.DueSessions(h.owner("w1"), 0, state.DueAlwaysUS)
		if !slices.Equal(got, want) || (h.row("s").ExpiresUs == 0) != (len(want) > 0) {
			t.Fatalf("due: %v, want %v; the TTL ends at %d", got, want, h.row("s").ExpiresUs)
		}
	}
	join := h.memberCmd("ada", false)
	h.ok(join)
	wantDue("s")
	h.ok(h.memberCmd("ada", true))
	h.refuse(wire.Code_SEQ_MISMATCH, join)
	wantDue()
	h.ok(h.hookCmd(func(w *wire.Write) { w.Close = true }))
	wantDue("s")
}

func TestMembersAreBounded(t *testing.T) {
	h := newHarness(t)
	h.open("s", "w1")
	h.ok(h.hookCmd(func(w *wire.Write) {
		for i := range wire.MembersMax {
			w.Members = append(w.Members, &wire.MemberChange{Member: &wire.Member{Id: strconv.Itoa(i)}})
		}
	}))
	h.refuse(wire.Code_TOO_MANY, h.memberCmd("ada", false))
	h.ok(h.memberCmd("0", false))
}
