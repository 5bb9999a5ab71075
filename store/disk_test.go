package store

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

func (h *harness) reportDisk(worker string, low bool) {
	h.t.Helper()
	h.ok(commandOf(&wire.ReportDisk{Owner: h.owner(worker), Low: low}))
}

// TestShortOfDisk: w1 to w3 vote, and w4 does not.
func TestShortOfDisk(t *testing.T) {
	for _, c := range []struct {
		low, down string
		short     bool
	}{
		{low: ""},
		{low: "w4"},
		{low: "w1"},
		{low: "w1 w4"},
		{low: "w4", down: "w1 w2"},
		{low: "w1 w2", short: true},
		{low: "w1", down: "w2", short: true},
	} {
		h := newHarness(t)
		h.register("w4", "w4 first", 0)
		for w := range strings.FieldsSeq(c.low) {
			h.reportDisk(w, true)
		}
		for w := range strings.FieldsSeq(c.down) {
			h.ok(fenceCmd(h.owner(w)))
		}
		refused := h.do(h.openCmd("s", "w3")).Code == wire.Code_BUDGET_EXCEEDED
		if refused != c.short || h.s.IsShortOfDisk() != c.short || (h.s.RedisBytesLeft() <= 0) != c.short {
			t.Errorf("%+v: an Open is refused: %v", c, refused)
		}
	}
}

// TestDeletionOverdrawsForItsRecord: a full cell accepts a deletion with a small idempotency record, within an allowance
// for each caller.
func TestDeletionOverdrawsForItsRecord(t *testing.T) {
	h := newHarness(t)
	h.open("s", "w1")
	h.open("other", "w1")
	h.setDiskBudget(h.s.RowBytes())
	deletion := func(session, caller string, key, replyBytes int) *wire.Command {
		return with(h.keyedCmd(session, caller, fmt.Sprint(key), ""), func(c *wire.Command) {
			c.GetWrite().Changes = []*wire.Change{del("k")}
			c.GetWrite().Reply.Payload = make([]byte, replyBytes)
		})
	}
	h.ok(deletion("s", "ada", 0, 1))
	h.duplicate(deletion("s", "ada", 0, 1))
	h.refuse(wire.Code_BUDGET_EXCEEDED, deletion("s", "ada", 1, wire.OverdraftRecordBytesMax))
	h.refuse(wire.Code_BUDGET_EXCEEDED, h.keyedCmd("s", "ada", "no deletion", ""))

	// The allowance covers all sessions, so it ends before the share of either.
	const replyBytes = wire.OverdraftRecordBytesMax - wire.RecordOverheadBytes
	accepted := 0
	for ; accepted < 2*wire.ClientShareBytes/wire.OverdraftRecordBytesMax; accepted++ {
		h.index++
		cmds := h.onCurrentState([]*wire.Command{deletion([]string{"s", "other"}[accepted%2], "ada", 1+accepted, replyBytes)})
		if res, _ := h.s.Apply(h.index, &wire.Entry{Commands: cmds}); res[0].Code != wire.Code_OK {
			break
		}
	}
	if want := wire.ClientShareBytes/wire.OverdraftRecordBytesMax - 1; accepted != want {
		t.Errorf("%d further deletions were accepted, want %d", accepted, want)
	}
	h.ok(deletion("s", "bob", 0, 1))
	h.tick(2 * uint64(wire.RecordLife.Microseconds()))
	h.setDiskBudget(h.s.RowBytes())
	h.ok(deletion("s", "ada", 0, replyBytes))
}

// TestStripData: the command that replaces a write is small, is refused, and still finds an earlier copy.
func TestStripData(t *testing.T) {
	h := newHarness(t).attached()
	large := strings.Repeat("v", 100_000)
	set := &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_SET, Key: []byte("k"), Args: [][]byte{[]byte(large)}}
	first, second := h.writeCmd("s", "c", 1, 0, put("k", large)), h.writeCmd("s", "c", 2, 1, put("k", large))
	for _, c := range []*wire.Command{first, keyWriteCmd(1, set)} {
		if StoredBytes(c) < len(large) || proto.Size(StripData(c)) > 100 {
			t.Errorf("a command that stores %d bytes is replaced by %v", StoredBytes(c), StripData(c))
		}
	}
	applied := h.ok(first)
	if again := h.duplicate(StripData(first)); !bytes.Equal(again.Reply.Payload, applied.Reply.Payload) {
		t.Errorf("the copy got %v", again.Reply)
	}
	h.refuse(wire.Code_BUDGET_EXCEEDED, StripData(second))

	h.ok(keyWriteCmd(0))
	h.ok(keyWriteCmd(1, set))
	for seq, want := range map[uint64]wire.Code{1: wire.Code_OK, 2: wire.Code_BUDGET_EXCEEDED} {
		if got := h.ok(StripData(keyWriteCmd(seq, set))).Keys.Replies[0].Code; got != want {
			t.Errorf("the Redis write %d: %v, want %v", seq, got, want)
		}
	}

	deletion := &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_DELETE, Key: []byte("k")}
	for _, c := range []*wire.Command{h.writeCmd("s", "c", 2, 1, del("k")), keyWriteCmd(3, deletion), h.closeCmd("s"), h.cancelCmd("s", "c", 2, 1)} {
		if StoredBytes(c) != 0 {
			t.Errorf("%v counts as stored data", c)
		}
	}
}

// TestCancellationsAndClosesPassTheBudget: they count as deletions.
func TestCancellationsAndClosesPassTheBudget(t *testing.T) {
	h := newHarness(t)
	h.open("s", "w1")
	h.setDiskBudget(h.s.RowBytes())
	call := func(key string, edit func(*wire.Write)) *wire.Command {
		return with(h.keyedCmd("s", "ada", key, ""), func(c *wire.Command) { edit(c.GetWrite()) })
	}
	alarm := &wire.TimerID{Kind: wire.TimerKind_TIMER_KIND_ALARM, Name: "a"}
	cancel := func(w *wire.Write) { w.Timers = []*wire.TimerChange{{Id: alarm, Cancel: true}} }
	set := func(w *wire.Write) { w.Timers = []*wire.TimerChange{{Id: alarm, AfterUs: 1}} }
	changeAndClose := func(w *wire.Write) {
		w.Changes = []*wire.Change{{Key: "k", Value: []byte("v")}}
		w.Close = true
	}
	h.ok(call("cancel", cancel))
	h.refuse(wire.Code_BUDGET_EXCEEDED, call("set", set))
	h.ok(call("close", changeAndClose))
}

func (h *harness) setDiskBudget(bytes uint64) {
	h.ok(&wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{DiskBudget: bytes}}})
}
