package store

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// checkCells adds the state of cells to fresh, and compares the indexes of both stores.
func checkCells(t fataler, s, fresh *Store) {
	t.Helper()
	c, again := &s.cells, &fresh.cells
	if c.row != nil {
		fresh.setCellRow(c.row)
		for _, r := range s.Cells().Others() {
			fresh.replaceRecord(nil, r)
		}
		again.roster.rebuildClaims(c.record())
	}
	c.exported.Scan(func(id string, p *wire.Parcel) bool {
		if s.hasRow(id) || !c.record().GetOutgoing().Contains(wire.SlotOf(id)) || len(s.revocationsOf(id)) > 0 {
			t.Fatalf("parcel %s: it has a row or a revocation, or its slot is not leaving", id)
		}
		fresh.addParcel(p)
		return true
	})
	c.imported.Scan(func(id string) bool {
		if !c.record().GetIncoming().Contains(wire.SlotOf(id)) {
			t.Fatalf("session %s is marked as imported, but its slot is not arriving", id)
		}
		fresh.markImported(id)
		return true
	})
	s.sessions.Scan(func(e slot) bool {
		if _, elsewhere := c.otherCellOf(e.id()); elsewhere {
			t.Fatalf("session %s is in a cell that is not its home", e.id())
		}
		return true
	})
	c.outgoing.byInbox.Scan(func(m *message) bool {
		fresh.addOutgoing(messageOf(m.proto()))
		return true
	})
	bound := 0
	for _, l := range c.links {
		fresh.addLink(l)
		if bound += len(l.GetBatch()); s.Cells().PendingBatch(l.GetCell()) != nil && c.list().HasRemoved(l.GetCell()) {
			t.Fatalf("messages are bound to the removed cell %d", l.GetCell())
		}
	}
	a, b := &c.outgoing, &again.outgoing
	sameID := func(m, n *message) bool { return m.id == n.id }
	switch {
	case bound != len(a.boundIDs):
		t.Fatalf("batches hold %d messages, of which %d differ", bound, len(a.boundIDs))
	case !maps.Equal(a.sizes, b.sizes) || a.bytes != b.bytes || !maps.Equal(a.slotBytes, b.slotBytes) || !maps.Equal(a.boundIDs, b.boundIDs) || !maps.Equal(a.boundInboxes, b.boundInboxes) ||
		!slices.EqualFunc(a.byOrigin.Items(), b.byOrigin.Items(), sameID):
		t.Fatalf("indexes of the outgoing messages %v, recomputed %v", a, b)
	case c.sessionsIn != again.sessionsIn:
		t.Fatalf("the counts of sessions by slot are wrong")
	case c.exportedSum != again.exportedSum || c.exportedBytes != again.exportedBytes || c.importedSum != again.importedSum:
		t.Fatalf("the totals of parcels or imports are wrong")
	case !maps.Equal(c.roster.workers, again.roster.workers) || c.row != nil && *c.roster.claims != *again.roster.claims:
		t.Fatalf("the indexes of the roster are wrong")
	}
}

// twoCells is a cluster without faults, in which all slots are leaving the first cell for the second.
type twoCells struct {
	*actors
	from, to *testCell
	handoff  *wire.Handoff
}

// newTwoCells opens the sessions in the first cell.
func newTwoCells(t *testing.T, sessions ...string) *twoCells {
	a := &actors{world: newWorld(t, 1), records: map[[2]uint64]*wire.CellRecord{}}
	a.calm = true
	w := &twoCells{actors: a, from: a.cells[0], to: a.addCell(), handoff: &wire.Handoff{Generation: 1, Target: 1, Count: wire.Slots}}
	for _, id := range sessions {
		w.openInSource(id)
	}
	w.mustApply(w.to, &wire.ExpectSlots{Handoff: w.handoff})
	w.copyRoster(w.to, w.from)
	w.mustApply(w.from, &wire.OfferSlots{Handoff: w.handoff})
	w.copyRoster(w.from, w.to)
	return w
}

func (w *twoCells) openInSource(id string) {
	w.mustApply(w.from, &wire.OpenSession{
		Session: id, Nonce: fmt.Append(nil, w.next()), SecretHash: []byte("hash"), TtlUs: ttl, Owner: w.workerOf(w.from), DeadlineUs: w.from.s.openClockUS() + second,
	})
}

func (w *twoCells) exportIdle(id string) {
	r := w.from.s.Row(id)
	w.mustApply(w.from, &wire.MoveIdle{Source: r.Owner, Number: w.next(), Moves: []*wire.PlannedMove{{Session: id, Epoch: r.Epoch}}, Targets: []*wire.Owner{w.workerOf(w.to)}})
}

func (w *twoCells) move(id string) {
	w.exportIdle(id)
	w.importParcels(w.from, w.handoff, nil, id)
}

// write applies a Write without a caller to a session, and returns its code.
func (w *twoCells) write(id string, cmd *wire.Write) wire.Code {
	c := w.sessions[id].in
	r := c.s.Row(id)
	cmd.Session, cmd.Epoch, cmd.Owner, cmd.Seen = id, r.Epoch, r.Owner, r.Change
	if cmd.Origin == nil {
		cmd.Origin = fromHook()
	}
	return w.apply(c, commandOf(cmd)).Code
}

func (w *twoCells) sendMessages(from, to string, n int) wire.Code {
	cmd := &wire.Write{}
	for range n {
		cmd.Sends = append(cmd.Sends, &wire.Message{To: to, Method: "m", Payload: fmt.Append(nil, w.next())})
	}
	return w.write(from, cmd)
}

// carry moves one batch for an inbox, and returns the codes of its receipts.
func (w *twoCells) carry(from, to *testCell, inbox string) (codes []wire.Code) {
	number := from.s.Cells().Link(to.id).GetSent() + 1
	w.mustApply(from, &wire.DispatchMessages{Cell: to.id, Number: number, Inboxes: []string{inbox}})
	receipts := w.mustApply(to, from.s.Cells().PendingBatch(to.id)).Receipts
	w.mustApply(from, &wire.SettleMessages{Cell: to.id, Number: number, Receipts: receipts})
	for _, r := range receipts {
		codes = append(codes, r.Code)
	}
	return codes
}

func TestOutgoingMessagesOfOneSenderAreBounded(t *testing.T) {
	w := newTwoCells(t, "s0", "s1")
	w.move("s1")
	for i := range wire.InboxMax + 1 {
		w.from.s.enqueueOutgoing(message{inbox: fmt.Sprint("receiver", i), from: "s0", method: "m"})
	}
	r := w.from.s.Row("s0")
	send := &wire.Write{Session: "s0", Epoch: r.Epoch, Owner: r.Owner, Origin: fromHook(), Seen: r.Change, Sends: []*wire.Message{{To: "s1", Method: "m"}}}
	if results, _ := w.from.s.Apply(w.from.s.Index()+1, &wire.Entry{Commands: []*wire.Command{commandOf(send)}}); results[0].Code != wire.Code_INBOX_FULL {
		t.Errorf("one more message, for an empty inbox: %v", results[0].Code)
	}
}

// TestMessagesOfEndedSendersAreBounded: a user opens a session, sends to a cell that is down, closes the
// session, and repeats.
func TestMessagesOfEndedSendersAreBounded(t *testing.T) {
	w := newTwoCells(t, "s0", "s1")
	w.move("s1")
	s := w.from.s
	w.mustApply(w.from, &wire.SetLimits{ByteBudget: 8 << 20})
	send := func(to string) wire.Code {
		r := s.Row("s0")
		cmd := &wire.Write{Session: "s0", Epoch: r.Epoch, Owner: r.Owner, Origin: fromHook(), Seen: r.Change, Sends: []*wire.Message{{To: to, Method: "m"}}}
		results, _ := s.Apply(s.Index()+1, &wire.Entry{Commands: []*wire.Command{commandOf(cmd)}})
		return results[0].Code
	}
	const ofHealthyCell = "s2"
	s.cells.roster.claims[wire.SlotOf(ofHealthyCell)].cell = 2
	for i := 0; s.cells.outgoing.bytes <= 1<<20; i++ {
		s.enqueueOutgoing(message{inbox: "s1", to: "s1", from: fmt.Sprint("ended", i), method: "m"})
	}
	if code := send("s1"); code != wire.Code_INBOX_FULL {
		t.Errorf("a message to the cell that is down: %v", code)
	}
	for _, to := range []string{"s0", ofHealthyCell} {
		if code := send(to); code != wire.Code_OK {
			t.Errorf("a message to %s: %v", to, code)
		}
	}
}

func TestMessagesBetweenCellsAreBounded(t *testing.T) {
	w := newTwoCells(t, "s0", "s1", "s2")
	w.move("s1")
	for _, want := range []wire.Code{wire.Code_OK, wire.Code_INBOX_FULL} {
		if code := w.sendMessages("s0", "s1", wire.SendsMax); code != wire.Code_OK {
			t.Fatalf("a full share: %v", code)
		}
		if code := w.sendMessages("s0", "s1", 1); code != wire.Code_INBOX_FULL {
			t.Fatalf("one more message: %v", code)
		}
		if codes := slices.Compact(w.carry(w.from, w.to, "s1")); !slices.Equal(codes, []wire.Code{want}) {
			t.Fatalf("receipts %v, want %v", codes, want)
		}
	}
	if code := w.sendMessages("s2", "s1", 1); code != wire.Code_OK {
		t.Fatalf("another sender: %v", code)
	}
	if waiting, outgoing := w.to.s.WaitingMessages(), w.from.s.Cells().OutgoingMessages(); waiting != wire.SendsMax || outgoing != wire.SendsMax+1 {
		t.Fatalf("%d messages in the inbox, and %d outgoing", waiting, outgoing)
	}
}

func TestDroppedReturnFailsNoOtherMessage(t *testing.T) {
	w := newTwoCells(t, "s0", "s1")
	w.sendMessages("s0", "s1", 1)
	w.move("s1")
	r := w.from.s.Row("s0")
	w.mustApply(w.from, &wire.CloseSession{Session: "s0", Epoch: r.Epoch, Owner: r.Owner})
	w.openInSource("s0")
	w.mustApply(w.to, &wire.CopyRoster{Records: []*wire.CellRecord{w.from.s.Cells().Record(w.from.id)}})
	w.write("s1", &wire.Write{Origin: &wire.Write_Delivery{Delivery: &wire.Delivery{Id: w.to.s.Inbox("s1", 0, 1)[0].Id, Failure: wire.Code_INTERNAL}}})
	w.sendMessages("s1", "s0", 1)
	if codes, want := w.carry(w.to, w.from, "s0"), []wire.Code{wire.Code_UNKNOWN_SESSION, wire.Code_OK}; !slices.Equal(codes, want) {
		t.Fatalf("receipts %v, want %v", codes, want)
	}
}

func TestMessageKeepsItsCause(t *testing.T) {
	w := newTwoCells(t, "s0", "s1")
	w.sendMessages("s0", "s1", 1)
	cause := w.from.s.Inbox("s1", 0, 1)[0].Cause
	w.move("s1")
	moved := w.to.s.Inbox("s1", 0, 1)[0]
	w.write("s1", &wire.Write{Origin: &wire.Write_Delivery{Delivery: &wire.Delivery{Id: moved.Id, Failure: wire.Code_INTERNAL}}})
	w.carry(w.to, w.from, "s0")
	if returned := w.from.s.Inbox("s0", 0, 1)[0]; cause == 0 || moved.Cause != cause || returned.Cause != cause {
		t.Errorf("the cause is %x, then %x in the other cell, and %x after the return", cause, moved.Cause, returned.Cause)
	}
}

func TestImportConvertsTheTimeInAnAlarmsState(t *testing.T) {
	w := newTwoCells(t, "s0")
	state := &wire.TimerState{Failures: 2, ScheduledUs: w.from.s.timeUS + second, Cause: 7, Traceparent: "span"}
	w.write("s0", &wire.Write{Timers: []*wire.TimerChange{{Id: &wire.TimerID{Name: "a"}, AfterUs: ttl, State: state}}})
	w.move("s0")
	want := &wire.TimerState{Failures: 2, ScheduledUs: w.to.s.timeUS + second, Cause: 7, Traceparent: "span"}
	if got := w.to.s.Row("s0").Timers[0].State; !proto.Equal(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
	if _, requested := w.to.s.RequestedMoveTime("s0"); requested {
		t.Error("a handoff counts as a move that an operator has requested")
	}
}

func TestOutageCountsOnceOnTheOpenClock(t *testing.T) {
	w := newTwoCells(t)
	const outage = 600 * second
	c, before := w.to, w.to.s.openClockUS()
	w.mustApply(c, &wire.CopyRoster{ClockUs: before + outage})
	offset := c.s.wallClock.GetOffsetUs()
	w.mustApply(c, &wire.SyncTime{ReplacesUs: offset, OffsetUs: offset + int64(outage), Several: true})
	if passed := c.s.openClockUS() - before; c.s.JumpedUS() < outage || passed < outage || passed > outage+outage/2 {
		t.Errorf("log time jumped by %d µs and the open clock by %d, want %d", c.s.JumpedUS(), passed, uint64(outage))
	}
}

func TestUnacknowledgedRepliesDoNotKeepASessionInItsCell(t *testing.T) {
	h := newHarness(t)
	h.openShared("s", "w1")
	const replyBytes = wire.SharedReplyBytesMax
	for i := range uint64(wire.ParcelBytesMax/replyBytes + 1) {
		client := fmt.Sprint("c", i)
		h.ok(h.attachCmd("s", client, i+1))
		h.ok(with(h.writeCmd("s", client, 1, 0), largestReply))
	}
	s, to := h.s, owner{"elsewhere", 1}
	if code := s.exportSession(s.row("s"), to, false, true); code != wire.Code_STATE_TOO_LARGE {
		t.Fatalf("with a client that follows: %v", code)
	}
	if code := s.exportSession(s.row("s"), to, false, false); code != wire.Code_OK {
		t.Fatalf("without clients: %v", code)
	}
	p, _ := s.Cells().Parcel("s")
	r, err := loadRow(&s.h, p.GetRow())
	if err != nil {
		t.Fatal(err)
	}
	if want := wire.DetachedReplyBytesMax / replyBytes; len(r.windows) != want {
		t.Errorf("the parcel's row has %d windows, want %d", len(r.windows), want)
	}
}

func TestExpectSlotsRefusals(t *testing.T) {
	w := newWorld(t, 1)
	c, h := w.addCell(), &wire.Handoff{Generation: 1, Target: 1, Count: 1}
	refuse := func(want wire.Code, cmd *wire.ExpectSlots) {
		t.Helper()
		if code := w.apply(c, commandOf(cmd)).Code; code != want {
			t.Errorf("%v: got %v, want %v", cmd, code, want)
		}
	}
	refuse(wire.Code_BAD_REQUEST, &wire.ExpectSlots{Handoff: &wire.Handoff{Generation: 1, Target: 1, First: 1, Count: wire.Slots}})
	refuse(wire.Code_UPGRADE_NOT_FINAL, &wire.ExpectSlots{Handoff: h, FeatureLevel: wire.FeatureLevel + 1})
	refuse(wire.Code_BUDGET_EXCEEDED, &wire.ExpectSlots{Handoff: h, Bytes: wire.ByteBudgetDefault + 1})
	w.mustApply(c, &wire.ExpectSlots{Handoff: h})
	offset := c.s.wallClock.GetOffsetUs()
	w.mustApply(c, &wire.SyncTime{ReplacesUs: offset, OffsetUs: offset + 2*wire.TimeJumpMax.Microseconds(), Several: true})
	refuse(wire.Code_CHANGE_MISMATCH, &wire.ExpectSlots{Handoff: h})
}

// A cell whose id has the remainder of a listed cell would give out the same first epochs (C5).
func TestCellIDsSkipClassesInUse(t *testing.T) {
	w := newWorld(t, 1)
	kept := w.addCell()
	for range wire.CellsMax {
		id := w.mustApply(w.cells[0], &wire.AddCell{Name: "brief", LogId: fmt.Append(nil, w.next())}).Cell
		if class := id % wire.CellsMax; class == wire.FirstCell || class == kept.id {
			t.Fatalf("a new cell has the id %d", id)
		}
		w.mustApply(w.cells[0], &wire.SetCellState{Cell: id, State: wire.CellState_CELL_STATE_LEAVING})
	}
}

func TestLoadRefusesDamageInCells(t *testing.T) {
	w := newTwoCells(t, "s0", "s1")
	w.move("s1")
	w.sendMessages("s0", "s1", 2)
	w.carry(w.from, w.to, "s1")
	w.sendMessages("s0", "s1", 1)
	w.mustApply(w.from, &wire.DispatchMessages{Cell: w.to.id, Number: 2, Inboxes: []string{"s1"}})
	for _, c := range w.cells {
		checkLoadRefusesDamage(t, records(t, c.s.Snapshot()))
	}
}
