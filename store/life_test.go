package store

import (
	"fmt"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// toThird hands the slots of the first cell in a split trio to the cell c.
var toThird = &wire.Handoff{Generation: 2, Target: 2, Count: 2048}

func (c *trio) handOff(h *wire.Handoff, ids ...string) {
	for _, step := range c.handoffSteps(h, ids) {
		step()
	}
}

// reopen closes a session, lets time pass, and opens its id again.
func (c *trio) reopen(cell uint32, id string, afterUS uint64) {
	s, open := c.cells[cell], c.openCmd(cell, id)
	c.must(cell, &wire.CloseSession{Session: id, Epoch: s.Row(id).Epoch, Owner: s.Row(id).Owner})
	s.Apply(s.Index()+1, &wire.Entry{TimeUs: s.TimeUS() + afterUS})
	open.Nonce, open.DeadlineUs = fmt.Append(nil, s.Index()), s.Cells().OpenClockUS()+second
	c.must(cell, open)
}

// C11: a message that was sent before its receiver ended returns, and a later message arrives.
func TestMessageSkipsLaterSession(t *testing.T) {
	for _, afterUS := range []uint64{0, 2 * state.ClosedMemoryUS} {
		c, inFirst, inB := newSplitTrio(t)
		c.reopen(0, inFirst, afterUS)
		c.exchange()
		late := c.dispatch(inB, inFirst)
		c.reopen(0, inFirst, afterUS)
		c.exchange()
		c.deliver(late)
		if c.cells[0].WaitingMessages() != 0 || c.cells[1].WaitingMessages() != 1 {
			t.Fatalf("the message has not returned from a session that was opened %d µs after its receiver ended", afterUS)
		}
		c.deliver(c.dispatch(inB, inFirst))
		if c.cells[0].WaitingMessages() != 1 {
			t.Error("a message for the later session has not arrived")
		}
	}
}

// C11: the sender's cell has the record in which the receiver's slot has left, but not the record in which it has arrived.
func TestMessageFollowsItsReceiver(t *testing.T) {
	c, inFirst, inB := newSplitTrio(t)
	unaware := c.save()[1]
	c.handOff(toThird, inFirst)
	c.load(1, unaware)
	c.must(1, &wire.CopyRoster{Records: []*wire.CellRecord{c.cells[0].Cells().Record(0)}})
	c.must(2, c.dispatch(inB, inFirst))
	if c.cells[2].WaitingMessages() != 1 {
		t.Error("the message has not arrived")
	}
}

// C11: a session can answer each message that it gets.
func TestMessageWaitsForItsSendersRecord(t *testing.T) {
	c, inFirst, inB := newSplitTrio(t)
	c.reopen(1, inB, 0)
	batch := c.dispatch(inB, inFirst)
	c.expect(wire.Code_RETRY, 0, batch)
	c.exchange()
	c.must(0, batch)
}

// C12: the first cell accepts a batch, its receiver moves on, and the first cell is restored before b has settled it.
func TestRestoredCellKeepsReceiptsOfSessionsThatLeft(t *testing.T) {
	for _, delivered := range []bool{true, false} {
		c, inFirst, inB := newSplitTrio(t)
		backup := c.save()[0]
		settled := c.dispatch(inB, inFirst)
		c.deliver(settled)
		batch := c.dispatch(inB, inFirst)
		want := wire.Code_OTHER_CELL
		if delivered {
			want = c.must(0, batch).Receipts[0].Code
		}
		c.handOff(toThird, inFirst)
		for range 2 { // the same backup may be restored again
			c.load(0, backup)
			c.recover(0)
			c.reconcile(nil)
			if res := c.apply(0, settled); res.Code == wire.Code_OK && !res.Duplicate {
				t.Error("a late copy of a settled batch is delivered")
			}
		}
		if got := c.must(0, batch).Receipts[0].Code; got != want {
			t.Errorf("delivered %v: the repeat of the batch has the receipt %v", delivered, got)
		}
	}
}

// C12: the backup has a message that is bound to its own cell. Its sender has left since, and has sent it from there.
func TestRestoredCellDropsMessagesOfSessionsThatLeft(t *testing.T) {
	c, inFirst, inB := newSplitTrio(t)
	r := c.cells[0].Row(inFirst)
	c.must(
		0,
		&wire.Write{
			Session: inFirst,
			Epoch:   r.Epoch,
			Owner:   r.Owner,
			Origin:  fromHook(),
			Seen:    r.Change,
			Sends:   []*wire.Message{{To: inB, Method: "m"}},
		},
	)
	c.must(0, &wire.DispatchMessages{Number: 1, Inboxes: []string{inB}})
	backup := c.save()[0]
	c.must(0, &wire.SettleMessages{Number: 1, Receipts: c.must(0, c.cells[0].Cells().PendingBatch(0)).Receipts})
	c.handOff(toThird, inFirst)
	c.load(0, backup)
	c.recover(0)
	c.reconcile(nil)
	if n := c.cells[0].Cells().OutgoingMessages(); n != 0 || c.cells[2].Cells().OutgoingMessages() != 1 {
		t.Errorf("the restored cell sends %d messages of a session that has left", n)
	}
}

// S14: each recovery changes a session's life, and no move does.
func TestLifeChangesOnlyByRecoveries(t *testing.T) {
	c, inFirst, _ := newSplitTrio(t)
	lives, backups := map[wire.Life]bool{c.cells[0].Location(inFirst).Life(): true}, c.save()
	expect := func(cell uint32, isNew bool, after string) {
		t.Helper()
		life := c.cells[cell].Location(inFirst).Life()
		if lives[life] == isNew || life.FirstEpoch == 0 {
			t.Errorf("after %s the life is %v, and before it was %v", after, life, lives)
		}
		lives[life] = true
	}
	restore := func(cell uint32) {
		c.load(cell, backups[cell])
		c.recover(cell)
		c.reconcile(nil)
	}
	for range 2 {
		restore(0)
		expect(0, true, "a restore")
	}
	restore(2)
	c.register(2) // its incarnation is above all that the next restore begins with
	h := &wire.Handoff{Generation: c.cells[0].Cells().Own().GetGeneration() + 1, Target: 2, Count: 2048}
	for _, step := range c.handoffSteps(h, []string{inFirst})[:4] {
		step()
	}
	expect(2, false, "a move to a restored cell")
	restore(2)
	c.resumeHandoff(0, []string{inFirst})
	expect(2, true, "the restore of a cell that has lost the import")
}

// P7: a restored cell does not serve with the revocations of its backup.
func TestRecoveryWaitsForRevocations(t *testing.T) {
	c := newTrio(t)
	c.must(0, &wire.Revoke{Identity: "eve", IssuedUs: 1})
	c.recover(1)
	c.must(1, c.survey(1))
	c.expect(wire.Code_RETRY, 1, &wire.PurgeSessions{})
	if err := c.cells[1].Cells().CheckServing(); !wire.CodeOf(err).Retryable() {
		t.Errorf("the recovering cell's error is %v", err)
	}
	c.must(1, c.cells[0].Cells().RevocationsDifferingFrom(c.cells[1].Cells().RevocationSums(), 0))
	c.must(1, &wire.PurgeSessions{})
	if err := c.cells[1].Cells().CheckServing(); err != nil {
		t.Error(err)
	}
}

// R5, S9: a refusal that cannot be recorded is retryable, but no limit blocks a close.
func TestRecordsOfRefusalsAreBounded(t *testing.T) {
	c, id, _ := newSplitTrio(t)
	caller := &wire.ExternalCaller{Credential: "shop", Backend: true}
	refusal := func(key string) *wire.RecordRefusal {
		return &wire.RecordRefusal{
			Session: id, Key: wire.NewKeyedCall(id, &wire.NodeCall{Caller: caller, Key: key}),
			Code: wire.Code_UNKNOWN_METHOD, Message: strings.Repeat("x", wire.ClientShareBytes),
		}
	}
	c.expect(wire.Code_OTHER_CELL, 1, refusal("a"))
	c.must(0, &wire.SetLimits{DiskBudget: 1, By: "by"})
	c.expect(wire.Code_BUDGET_EXCEEDED, 0, refusal("a"))
	c.must(0, &wire.SetLimits{DiskBudget: 4 * wire.ClientShareBytes, By: "by"})
	c.must(0, refusal("a"))
	c.expect(wire.Code_TOO_MANY_KEYS, 0, refusal("b"))

	c.must(0, &wire.SetLimits{DiskBudget: 1, By: "by"})
	c.must(0, refusal("a"))
	row := c.cells[0].Row(id)
	c.must(0, &wire.CloseSession{Session: id, Epoch: row.Epoch, Owner: row.Owner, Key: wire.NewKeyedClose(id, caller, "a")})
	c.must(0, &wire.RecordRefusal{Session: id, Key: wire.NewKeyedClose(id, caller, "b"), Code: wire.Code_SESSION_CLOSED, IsClose: true})
}
