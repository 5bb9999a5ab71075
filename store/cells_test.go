package store

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/storetest"
)

// checkCells checks the invariants of the tables of cells.
func checkCells(t fataler, s *testStore, tables *storetest.Tables) {
	t.Helper()
	cells := s.Cells()
	parcels := cells.ExportedAfter("", math.MaxInt)
	for _, id := range parcels {
		if s.HasSession(id) || !cells.Own().GetOutgoing().Contains(wire.SlotOf(id)) || len(s.SessionRevocations(id)) > 0 {
			t.Fatalf("parcel %s: it has a row or a revocation, or its slot is not leaving", id)
		}
	}
	if len(parcels) != cells.Exported() || cells.Imported() > 0 && cells.Own().GetIncoming() == nil {
		t.Fatalf(
			"%d parcels count as %d, and %d sessions are imported by %v",
			len(parcels),
			cells.Exported(),
			cells.Imported(),
			cells.Own().GetIncoming(),
		)
	}
	for _, r := range tables.Sessions {
		if _, elsewhere := cells.OtherCellOf(r.Id); elsewhere {
			t.Fatalf("session %s is in a cell that is not its home", r.Id)
		}
	}
	bound := 0
	for l := range state.Links.All(s) {
		bound += len(l.GetBatch())
		if len(l.GetBatch()) > 0 && cells.List().HasRemoved(l.GetCell()) {
			t.Fatalf("messages are bound to the removed cell %d", l.GetCell())
		}
	}
	if n := len(tables.Outgoing) - len(slices.DeleteFunc(tables.Outgoing, cells.IsBound)); n != bound {
		t.Fatalf("batches hold %d messages, but %d messages are bound", bound, n)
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
		Session:    id,
		Nonce:      fmt.Append(nil, w.next()),
		SecretHash: []byte("hash"),
		TtlUs:      ttl,
		Owner:      w.workerOf(w.from),
		DeadlineUs: w.from.s.Cells().OpenClockUS() + second,
	})
}

func (w *twoCells) exportIdle(id string) {
	r := w.from.s.Row(id)
	w.mustApply(
		w.from,
		&wire.MoveIdle{
			Source:  r.Owner,
			Number:  w.next(),
			Moves:   []*wire.PlannedMove{{Session: id, Epoch: r.Epoch}},
			Targets: []*wire.Owner{w.workerOf(w.to)},
		},
	)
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
	w.from.s.edit(func(tx *state.Tx) {
		for i := range wire.InboxMax + 1 {
			enqueueOutgoing(tx, &wire.Message{To: fmt.Sprint("receiver", i), From: "s0", Method: "m"})
		}
	})
	r := w.from.s.Row("s0")
	send := &wire.Write{
		Session: "s0",
		Epoch:   r.Epoch,
		Owner:   r.Owner,
		Origin:  fromHook(),
		Seen:    r.Change,
		Sends:   []*wire.Message{{To: "s1", Method: "m"}},
	}
	entry := &wire.Entry{Commands: []*wire.Command{commandOf(send)}}
	if results, _ := w.from.s.Apply(w.from.s.Index()+1, entry); results[0].Code != wire.Code_INBOX_FULL {
		t.Errorf("one more message, for an empty inbox: %v", results[0].Code)
	}
}

// TestMessagesOfEndedSendersAreBounded: a user opens a session, sends to a cell that is down, closes the
// session, and repeats.
func TestMessagesOfEndedSendersAreBounded(t *testing.T) {
	w := newTwoCells(t, "s0", "s1")
	w.move("s1")
	s := w.from.s
	w.mustApply(w.from, &wire.SetLimits{DiskBudget: 64 << 20})
	send := func(to string) wire.Code {
		r := s.Row("s0")
		cmd := &wire.Write{
			Session: "s0",
			Epoch:   r.Epoch,
			Owner:   r.Owner,
			Origin:  fromHook(),
			Seen:    r.Change,
			Sends:   []*wire.Message{{To: to, Method: "m"}},
		}
		results, _ := s.Apply(s.Index()+1, &wire.Entry{Commands: []*wire.Command{commandOf(cmd)}})
		return results[0].Code
	}
	const ofHealthyCell = "s2"
	s.edit(func(tx *state.Tx) {
		tx.ReplaceCopy(2, &wire.CellRecord{Id: 2, Slots: []*wire.SlotRange{{First: wire.SlotOf(ofHealthyCell), Count: 1, Generation: 9}}})
		tx.RebuildClaims()
		for i := 0; tx.Cells().OutgoingBytes() <= 1<<20; i++ {
			enqueueOutgoing(tx, &wire.Message{To: "s1", From: fmt.Sprint("ended", i), Method: "m"})
		}
	})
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
	if waiting, outgoing := w.to.s.WaitingMessages(), w.from.s.Cells().
		OutgoingMessages(); waiting != wire.SendsMax ||
		outgoing != wire.SendsMax+1 {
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
	w.write(
		"s1",
		&wire.Write{
			Origin: &wire.Write_Delivery{Delivery: &wire.Delivery{Id: w.to.s.Inbox("s1", 0, 1)[0].Id, Failure: wire.Code_INTERNAL}},
		},
	)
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
	before := &wire.TimerState{Failures: 2, ScheduledUs: w.from.s.TimeUS() + second, Cause: 7, Traceparent: "span"}
	w.write("s0", &wire.Write{Timers: []*wire.TimerChange{{Id: &wire.TimerID{Name: "a"}, AfterUs: ttl, State: before}}})
	w.move("s0")
	want := &wire.TimerState{Failures: 2, ScheduledUs: w.to.s.TimeUS() + second, Cause: 7, Traceparent: "span"}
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
	c, before := w.to, w.to.s.Cells().OpenClockUS()
	w.mustApply(c, &wire.CopyRoster{ClockUs: before + outage})
	offset := c.s.WallClock().GetOffsetUs()
	w.mustApply(c, &wire.SyncTime{ReplacesUs: offset, OffsetUs: offset + int64(outage), Several: true})
	if passed := c.s.Cells().OpenClockUS() - before; c.s.JumpedUS() < outage || passed < outage || passed > outage+outage/2 {
		t.Errorf("log time jumped by %d µs and the open clock by %d, want %d", c.s.JumpedUS(), passed, uint64(outage))
	}
}

// A session may be larger than a command, for example by the replies that its members have not acknowledged.
func TestSessionLargerThanACommandChangesCells(t *testing.T) {
	c, h := newTrio(t), &wire.Handoff{Generation: 1, Target: 1, Count: wire.Slots}
	open := c.openCmd(0, "s")
	open.Shared = true
	r := c.must(0, open).Row
	for i := range uint64(wire.ParcelBytesMax/wire.SharedReplyBytesMax + 1) {
		client := fmt.Append(nil, "c", i)
		seen := c.must(0, &wire.Attach{Session: "s", Epoch: r.Epoch, Owner: r.Owner, Number: i + 1, Client: client, Fresh: true}).After
		write := &wire.Write{
			Session: "s",
			Epoch:   r.Epoch,
			Owner:   r.Owner,
			Seen:    seen,
			Origin:  fromClient(&wire.ClientOrigin{Instance: client, Seq: 1}),
			Reply:   &wire.Reply{Seq: 1},
		}
		c.must(0, with(commandOf(write), largestReply))
	}
	for _, step := range c.handoffSteps(h, nil)[:2] {
		step()
	}
	before := c.cells[0].Row("s")
	begin := &wire.BeginMigration{
		Nonce:       []byte("n"),
		Session:     "s",
		SourceEpoch: r.Epoch,
		Source:      r.Owner,
		Target:      c.worker(1),
		DeadlineUs:  ttl,
	}
	m := c.must(0, begin).Migration
	c.must(0, &wire.CommitPivot{Migration: m.Id, Attested: m.Id, Change: before.Change})

	pages := readParcels(c.cells[0], h, 1<<20, "s")
	for _, page := range pages[1:] {
		c.must(1, page)
	}
	if c.cells[1].HasSession("s") {
		t.Fatal("the session has arrived without its first page")
	}
	c.must(1, pages[0])
	c.must(1, pages[len(pages)-1])
	if after := c.cells[1].Row("s"); after.GetBytes() != before.Bytes || len(after.Clients[0].Replies) != 1 {
		t.Errorf("%d of %d bytes have arrived", after.GetBytes(), before.Bytes)
	}
	checkInvariants(t, c.cells[1])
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
	refuse(wire.Code_BUDGET_EXCEEDED, &wire.ExpectSlots{Handoff: h, DiskBytes: wire.DiskBudgetDefault + 1})
	w.mustApply(c, &wire.ExpectSlots{Handoff: h})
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

// C2: a session with a client leaves only by a pivot that its owner has attested, in the state of its snapshot.
func TestExportNeedsTheFrozenState(t *testing.T) {
	for name, spoil := range map[string]func(*wire.CommitPivot){
		"idle batch":     nil,
		"not attested":   func(p *wire.CommitPivot) { p.Attested = 0 },
		"stale snapshot": func(p *wire.CommitPivot) { p.Change-- },
		"valid":          func(*wire.CommitPivot) {},
	} {
		w := newTwoCells(t, "s0")
		r := w.from.s.Row("s0")
		w.mustApply(w.from, &wire.Attach{Session: "s0", Epoch: r.Epoch, Owner: r.Owner, Number: 1, Client: []byte(testClient), Fresh: true})
		if spoil == nil {
			w.exportIdle("s0")
		} else {
			w.mustApply(w.from, &wire.BeginMigration{
				Nonce: []byte(
					"move",
				),
				Session:     "s0",
				SourceEpoch: r.Epoch,
				Source:      r.Owner,
				Target:      w.workerOf(w.to),
				DeadlineUs:  w.from.s.TimeUS() + second,
			})
			s := w.from.s.Header("s0")
			pivot := &wire.CommitPivot{Migration: s.Migration, Change: s.Change, Attested: s.Migration}
			spoil(pivot)
			w.apply(w.from, commandOf(pivot))
		}
		if stays := w.from.s.HasSession("s0"); stays == (name == "valid") {
			t.Errorf("%s: the session stays: %v", name, stays)
		}
	}
}

func TestSessionWhoseDeadlinePassesOnItsWayIsImported(t *testing.T) {
	c, id := newTrio(t), idsInSlots(1, 0, 1)[0]
	row := c.must(0, c.openCmd(0, id)).Row
	c.must(0, &wire.Write{
		Session: id, Epoch: row.Epoch, Owner: row.Owner, Seen: row.Change, Origin: fromHook(),
		Attributes: &wire.SessionAttributes{TtlUs: ttl, DeadlineUs: second},
	})
	h := &wire.Handoff{Generation: 1, Target: 1, Count: 1}
	for _, step := range c.handoffSteps(h, nil)[:2] {
		step()
	}
	c.export(h, id)
	page := readParcels(c.cells[0], h, 1<<20, id)[0]
	page.Roster, page.Live = nil, true
	target := c.cells[1]
	results, _ := target.Apply(target.Index()+1, &wire.Entry{TimeUs: 2 * second, Commands: []*wire.Command{commandOf(page)}})
	if res := results[0]; res.Code != wire.Code_OK || res.Row.GetId() != id || !target.IsPastDeadline(target.Header(id)) {
		t.Errorf("the import gives %v", res)
	}
}
