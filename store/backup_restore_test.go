package store

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// testRestore builds the commands of one restore of the session "s".
type testRestore struct {
	begin         *wire.BeginRestore
	number, pages uint64
}

func newRestore(overwrite bool) *testRestore {
	return &testRestore{
		begin: &wire.BeginRestore{
			Session:    "s",
			Nonce:      []byte("restore"),
			SecretHash: []byte("new"),
			TtlUs:      ttl,
			Identity:   "ada",
			Overwrite:  overwrite,
		},
	}
}

func (r *testRestore) stage(page *wire.RestorePage) *wire.Command {
	return commandOf(&wire.StageRestore{Session: "s", Nonce: r.begin.Nonce, Restore: r.number, Number: r.pages, Page: page})
}

func (r *testRestore) end(abort bool, revocations ...*wire.Revocation) *wire.Command {
	return commandOf(
		&wire.EndRestore{Session: "s", Nonce: r.begin.Nonce, Restore: r.number, Pages: r.pages, Abort: abort, Revocations: revocations},
	)
}

// stageAll begins r, and stages a key, an alarm, a trimmed list and a map. It sends each command twice, and returns them.
func (h *harness) stageAll(r *testRestore) []*wire.Command {
	h.t.Helper()
	sent := []*wire.Command{commandOf(r.begin)}
	r.number, r.pages = h.ok(sent[0]).Current, 0
	for _, page := range []*wire.RestorePage{
		{Keys: []*wire.Change{put("k", "v")}, Timers: []*wire.TimerChange{{Id: &wire.TimerID{Name: "a"}, AfterUs: second, State: &wire.TimerState{Cause: 7}}}},
		{Collection: appendTo(&wire.Collection{Last: 8}, "l", "nine")},
		{Collection: appendTo(&wire.Collection{Last: 9}, "l", "ten")},
		{Collection: changeItems("m", 0, setItem("b", "1"))},
	} {
		sent = append(sent, r.stage(page))
		h.ok(r.stage(page))
		r.pages++
	}
	for _, c := range sent {
		h.duplicate(c)
	}
	return sent
}

func TestRestoredSessionAppearsAtOnce(t *testing.T) {
	h, r := newHarness(t), newRestore(false)
	h.stageAll(r)
	if h.s.HasSession("s") || h.s.RowBytes() == 0 {
		t.Fatalf("a draft must be invisible, and count against the disk budget: %d bytes", h.s.RowBytes())
	}
	h.refuse(wire.Code_CHANGE_MISMATCH, with(r.end(false), func(c *wire.Command) { c.GetEndRestore().Pages++ }))
	h.ok(r.end(false))
	h.duplicate(r.end(false))
	h.duplicate(r.end(true))
	row := h.row("s")
	if l := row.Collections[0]; l.Count != 2 || l.Last != 10 || len(row.State) != 1 || row.Timers[0].State.Cause != 7 ||
		h.s.Restores() != 0 {
		t.Errorf("restored %v", row)
	}
	if !slices.Equal(h.s.ListSessions("ada", state.Page{Limit: 2}), []string{"s"}) || len(h.s.SessionsToWake(h.time+second, 2)) != 1 {
		t.Error("the session is not listed, or its alarm does not wake it")
	}
}

func TestUnfinishedRestoreLeavesNothing(t *testing.T) {
	h, r := newHarness(t), newRestore(false)
	for _, end := range []func(){func() { h.ok(r.end(true)) }, func() { h.tick(uint64(wire.RestoreIdleMax.Microseconds())) }} {
		h.stageAll(r)
		end()
		if h.s.RowBytes() != 0 || h.s.Restores() != 0 {
			t.Errorf("%d bytes remain", h.s.RowBytes())
		}
		h.refuse(wire.Code_CHANGE_MISMATCH, r.end(false))
	}
}

func TestLateRestoreRevivesNothing(t *testing.T) {
	h, r := newHarness(t), newRestore(true)
	sent := append(h.stageAll(r), r.end(false))
	h.ok(r.end(false))
	h.ok(commandOf(&wire.CloseUnowned{Session: "s", Epoch: h.row("s").Epoch}))
	for range 2 { // while the close is remembered, and afterwards
		h.entry(sent...)
		if h.s.HasSession("s") {
			t.Fatal("the closed session is back")
		}
		h.tick(1000 * second)
	}
}

func TestRestoreReplacesOnlyTheSessionThatItFound(t *testing.T) {
	h, r := newHarness(t), newRestore(true)
	h.stageAll(r)
	old := h.open("s", "w2")
	h.refuse(wire.Code_SESSION_EXISTS, r.end(false))
	h.ok(r.end(true))
	h.refuse(wire.Code_SESSION_EXISTS, commandOf(newRestore(false).begin))

	h.stageAll(r)
	late, pivot := h.closeCmd("s"), h.pivotCmd(h.begin("s", "w3"))
	h.ok(commandOf(&wire.Revoke{Session: "s", IssuedUs: 5}))
	h.ok(r.end(false, &wire.Revocation{Identity: "eve", IssuedUs: 9}))
	h.refuse(wire.Code_STALE_EPOCH, late)
	h.do(pivot)
	if row := h.row("s"); row.FirstEpoch <= old.Epoch || !proto.Equal(row.Owner, old.Owner) || string(row.SecretHash) != "new" {
		t.Errorf("want a new life at the holder of the lease, got %v", row)
	}
	if !h.s.Revoked("s", "bob", 5) || !h.s.Revoked("s", "eve", 9) || h.s.Revoked("other", "eve", 9) {
		t.Errorf("revocations: %v", h.s.Revocations("", "", 9))
	}
}

func TestRestoreRefusesMalformedPages(t *testing.T) {
	h, r := newHarness(t), newRestore(false)
	h.stageAll(r)
	large := strings.Repeat("x", wire.ValueBytesMax)
	for code, pages := range map[wire.Code][]*wire.RestorePage{
		wire.Code_BAD_REQUEST: {
			{Collection: changeItems("m", 0, setItem("b", "again"))},
			{Collection: changeItems("m", 0, setItem("d", ""), setItem("c", ""))},
			{Collection: changeItems("m", 0, deleteItem("c", "1"))},
			{Collection: changeItems("n", 3, setItem(wire.ListKey(1), ""), setItem(wire.ListKey(3), ""))},
			{Collection: changeItems("no name", 0, setItem("a", ""))},
			{Timers: []*wire.TimerChange{{Id: wire.TaskTimer("t", ""), Attempt: &wire.Attempt{Token: 1}}}},
			{Timers: []*wire.TimerChange{{Id: &wire.TimerID{Kind: 99, Name: "a"}}}},
		},
		wire.Code_BAD_KEY:         {{Keys: []*wire.Change{put("", "")}}, {Timers: []*wire.TimerChange{{}}}},
		wire.Code_STATE_TOO_LARGE: {{Keys: []*wire.Change{put("a", large), put("b", large)}}},
		wire.Code_TOO_MANY_ITEMS:  {{Keys: slices.Repeat([]*wire.Change{put("a", "")}, wire.ItemChangesMax+1)}},
	} {
		for _, page := range pages {
			h.refuse(code, r.stage(page))
		}
	}
	h.refuse(wire.Code_BAD_REQUEST, r.end(false, &wire.Revocation{}))
	h.ok(r.end(false))
}

func TestRestoreKeepsLimits(t *testing.T) {
	h, r := newHarness(t), newRestore(true)
	h.stageAll(r)
	size := h.s.RowBytes()
	h.ok(commandOf(&wire.SetLimits{DiskBudget: size, IdentityQuota: &wire.Quota{Bytes: size - 1}}))
	h.refuse(wire.Code_BUDGET_EXCEEDED, r.stage(&wire.RestorePage{Keys: []*wire.Change{put("more", "")}}))
	h.ok(commandOf(&wire.SetLimits{DiskBudget: 1 << 30})) // the quota stays, and refuses no restore
	h.ok(r.end(false))
	r.begin.Nonce = []byte("second")
	h.stageAll(r)
	h.ok(r.end(false))
	for i := range wire.RestoresMax {
		r.begin.Nonce = []byte{byte(i)}
		h.ok(commandOf(proto.CloneOf(r.begin)))
	}
	h.refuse(wire.Code_TOO_MANY, commandOf(newRestore(true).begin))
}

func TestRestoreWaitsForHandoff(t *testing.T) {
	w, r := newTwoCells(t, "s"), newRestore(true)
	for _, cell := range []*testCell{w.from, w.to} {
		for _, c := range []*wire.Command{commandOf(r.begin), r.stage(nil), r.end(false)} {
			if code := w.apply(cell, c).Code; code != wire.Code_RETRY {
				t.Errorf("%v: %v", c, code)
			}
		}
	}
}
