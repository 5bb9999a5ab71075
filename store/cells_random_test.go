package store

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

const (
	testClient      = "client"
	revokedIdentity = "mallory"
	// slotsInBlock is the unit of random handoffs.
	slotsInBlock = wire.Slots / 4
)

// TestRandomCells runs clusters of up to four cells that grow and shrink, and checks each command against a ledger.
// It takes the place of the twin for the commands of cells. It runs six fixed seeds and forty new ones, or two
// with -short. BATON_CELLS_SEED selects one seed.
func TestRandomCells(t *testing.T) {
	seeds := []uint64{1, 2, 3, 4, 5, 6}
	for range 40 {
		seeds = append(seeds, rand.Uint64())
	}
	if testing.Short() {
		seeds = seeds[:2]
	}
	if seed, err := strconv.ParseUint(os.Getenv("BATON_CELLS_SEED"), 10, 64); err == nil {
		seeds = []uint64{seed}
	}
	seen := map[string]int{}
	for _, seed := range seeds {
		if !t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			a := &actors{world: newWorld(t, seed), records: map[[2]uint64]*wire.CellRecord{}}
			a.hasOpeners = true
			a.seen = seen
			a.run(4000)
		}) {
			return
		}
	}
	t.Log(seen)
	for _, name := range []string{
		"handoff", "sleeping import", "removed cell", "jump", "expiry", "alarm", "replayed key", "message", "failed message, returned true", "failed message, returned false",
		"import, live true, with an owner true", "import, live false, with an owner true", "import, live false, with an owner false",
	} {
		if seen[name] == 0 && len(seeds) > 2 {
			t.Errorf("no seed has had this case: %s", name)
		}
	}
}

// actors proposes the commands of clients, workers, leaders and operators. It reads only the stores, and often
// proposes commands that they must refuse.
type actors struct {
	*world
	opens   []*wire.OpenSession
	retries []*wire.Write
	records map[[2]uint64]*wire.CellRecord // by cell and version
}

func (a *actors) run(steps int) {
	for step := range steps {
		if step == 200 || step == 300 {
			a.setState(a.addCell(), wire.CellState_CELL_STATE_ACTIVE)
		}
		a.step()
	}
	a.calm = true
	for _, c := range a.cells {
		if c.down {
			a.resume(c)
		}
	}
	for step := 0; a.unsettled() != ""; step++ {
		a.step()
		if step == 10*steps {
			a.t.Fatalf("without faults, %s", a.unsettled())
		}
	}
	for payload, m := range a.messages {
		if !m.finished {
			a.t.Errorf("C9: message %s is lost", payload)
		}
	}
	for _, c := range a.cells {
		a.reload(c)
	}
}

// unsettled describes work that has not ended, or returns "".
func (a *actors) unsettled() string {
	slots := 0
	for _, c := range a.cells {
		own := c.s.Cells().Own()
		slots += own.SlotCount()
		switch {
		case own.GetOutgoing() != nil || own.GetIncoming() != nil:
			return fmt.Sprintf("a handoff of cell %d does not end: %v", c.id, own)
		case c.s.Cells().OutgoingMessages()+c.s.WaitingMessages() > 0:
			return fmt.Sprintf("messages wait in cell %d", c.id)
		case a.cells[0].s.Cells().List().Member(c.id).GetState() == wire.CellState_CELL_STATE_LEAVING:
			return fmt.Sprintf("cell %d is not removed", c.id)
		}
	}
	if slots != wire.Slots {
		return fmt.Sprintf("the cells have %d slots", slots)
	}
	return ""
}

func (a *actors) step() {
	a.passTime(a.rnd.Uint64N(second / 10))
	if a.fault(150) {
		a.passTime(a.rnd.Uint64N(60 * second))
	}
	c := pick(a.world, a.cells)
	if a.cells[0].s.Cells().List().HasRemoved(c.id) && !a.calm {
		c = a.cells[0]
	}
	switch n := a.rnd.IntN(100); {
	case c.down:
		if a.oneIn(25) {
			a.resume(c)
		}
	case n < 22:
		a.serve(pick(a.world, sessionIDs))
	case n < 34 && !a.calm:
		a.call(pick(a.world, sessionIDs))
	case n < 42 && !a.calm:
		a.open(pick(a.world, sessionIDs))
	case n < 50 && !a.calm:
		a.deliverDelayed()
	case n < 51 && !a.calm:
		a.disturb(c)
	case n == 51:
		a.reload(c)
	case c.s.Cells().Row() == nil:
	case n < 65:
		a.copyRoster(c, pick(a.world, a.cells))
	case n < 76:
		a.carryMessages(c)
	case c.s.Cells().Own().GetOutgoing() != nil:
		a.advanceHandoff(c, c.s.Cells().Own().GetOutgoing())
	default:
		a.beginHandoff(c)
	}
}

func ownerOfRow(w *wire.WorkerRow) *wire.Owner {
	return &wire.Owner{Worker: w.GetId(), Incarnation: w.GetIncarnation()}
}

func (a *actors) workerOf(c *testCell) *wire.Owner { return ownerOfRow(pick(a.world, c.s.Workers())) }

// likelyCellOf follows the hints for a session from a random cell, but may stop early.
func (a *actors) likelyCellOf(id string) *testCell {
	c := pick(a.world, a.cells)
	for range a.rnd.IntN(4) {
		next, _ := c.s.Cells().CellOf(id)
		c = a.cell(next)
	}
	return c
}

// open opens a session, repeats an earlier Open, or changes a revocation.
func (a *actors) open(id string) {
	c := a.likelyCellOf(id)
	switch {
	case a.oneIn(8):
		a.send(c, &wire.Revoke{Session: id, Identity: revokedIdentity, IssuedUs: 1, LifeUs: uint64(a.rnd.IntN(2)) * 100_000 * second}, nil)
	case a.oneIn(8):
		a.send(c, &wire.LiftRevocation{Session: id, Identity: revokedIdentity, IssuedUs: 1}, nil)
	case a.oneIn(2) && len(a.opens) > 0:
		o := proto.CloneOf(a.opens[len(a.opens)-1-a.rnd.IntN(min(len(a.opens), 12))])
		c = a.likelyCellOf(o.Session)
		o.Owner = a.workerOf(c)
		a.send(c, o, nil)
	default:
		o := &wire.OpenSession{
			Session:    id,
			Nonce:      fmt.Append(nil, a.next()),
			SecretHash: []byte("hash"),
			TtlUs:      pick(a.world, []uint64{ttl / 4, 10 * ttl}),
			Owner:      a.workerOf(c),
			DeadlineUs: c.s.Cells().OpenClockUS() + pick(a.world, []uint64{10 * second, 200 * second}),
		}
		o.Identity = openerOf(id)
		a.send(c, o, func(res *wire.Result) {
			if !res.Duplicate {
				a.opens = append(a.opens, o)
			}
		})
	}
}

// call makes a new call of a client or a node, or retries an earlier call at the session's present owner.
func (a *actors) call(id string) {
	w := &wire.Write{Session: id}
	if a.oneIn(2) && len(a.retries) > 0 {
		w = proto.CloneOf(a.retries[len(a.retries)-1-a.rnd.IntN(min(len(a.retries), pick(a.world, []int{10, 1000})))])
	}
	c := a.sessions[w.Session].in
	if c == nil {
		return
	}
	r := c.s.Header(w.Session)
	switch {
	case w.Reply == nil && r.IsAttached(testClient) && a.oneIn(2):
		last := r.Window(testClient).Last
		w.Origin = fromClient(&wire.ClientOrigin{Instance: []byte(testClient), Seq: last + 1, Prev: last, PushAck: r.Pushes.Last})
	case w.Reply == nil && a.oneIn(2):
		w.Origin = fromNode(&wire.NodeOrigin{Record: &wire.KeyedCall{KeyLow: a.next(), Share: pick(a.world, []uint64{2, 3})}})
		fallthrough
	case w.Reply == nil, w.GetNode().GetRecord() != nil: // any node may retry a call that has a key
		w.Origin = fromNode(&wire.NodeOrigin{Caller: a.workerOf(pick(a.world, a.cells)), Seq: a.next(), Record: w.GetNode().GetRecord()})
	}
	if w.Reply == nil {
		a.retries = append(a.retries, w)
	}
	w.Reply = &wire.Reply{Seq: w.GetClient().GetSeq() + w.GetNode().GetSeq()}
	a.send(c, a.withEffects(r, w), nil)
}

// withEffects addresses a Write to the row's owner, and gives it new effects.
func (a *actors) withEffects(r *state.Session, w *wire.Write) *wire.Write {
	w.Session, w.Epoch, w.Owner, w.Seen = r.ID, r.Epoch, r.Owner.Proto(), r.Change
	w.Sends, w.Timers = nil, nil
	if a.calm {
		return w
	}
	value := strconv.FormatUint(a.next(), 10)
	w.Changes, w.Pushes = []*wire.Change{put("k"+value[len(value)-1:], value)}, [][]byte{[]byte(value)}
	w.Collections = []*wire.CollectionChange{
		appendTo(r.Collection("a"), "a", value),
		appendTo(r.Collection("b"), "b", value),
	} // two spaces with one hash
	to := pick(a.world, sessionIDs[:pick(a.world, []int{3, len(sessionIDs)})])
	for range a.rnd.IntN(3) * asInt(w.GetDelivery() == nil) {
		w.Sends = append(w.Sends, &wire.Message{To: to, Method: "m", Payload: fmt.Append(nil, a.next())})
	}
	if strings.HasSuffix(value, "3") {
		w.Listing = &wire.Listing{Tags: testTags, Order: int64(len(value)), Summary: []byte(value)}
	}
	if strings.HasSuffix(value, "7") {
		w.Expel = []string{value}
	}
	if a.oneIn(12) {
		w.Timers = []*wire.TimerChange{{Id: &wire.TimerID{Name: "alarm"}, AfterUs: a.rnd.Uint64N(ttl / 2)}}
	}
	return w
}

// serve takes one step of a session's owner, or of the director of its cell.
func (a *actors) serve(id string) {
	c := a.sessions[id].in
	if c == nil {
		return
	}
	r, inbox := c.s.Header(id), c.s.Inbox(id, 0, 1)
	owner := r.Owner.Proto()
	switch {
	case r.IsAsleep() && len(inbox) == 0 && !a.oneIn(4):
	case !c.s.IsValid(r.Owner):
		a.send(c, &wire.Assign{Session: id, Replaces: r.Epoch, Owner: a.workerOf(c)}, nil)
	case r.ExpiresUS != 0 && r.ExpiresUS <= c.s.TimeUS():
		a.send(c, &wire.Expire{Session: id, Epoch: r.Epoch, Announce: a.oneIn(2)}, nil)
	case a.fault(25):
		a.send(c, &wire.CloseSession{Session: id, Epoch: r.Epoch, Owner: owner}, nil)
	case len(inbox) > 0:
		d := &wire.Delivery{Id: inbox[0].Id}
		if inbox[0].Failure == wire.Code_OK && a.oneIn(5) {
			d.Failure = wire.Code_INTERNAL
		}
		a.send(c, a.withEffects(r, &wire.Write{Origin: &wire.Write_Delivery{Delivery: d}}), nil)
	case r.Timers() > 0 && a.oneIn(2):
		a.send(c, a.withEffects(r, &wire.Write{Origin: fromTimer(c.s.Row(id).Timers[0])}), nil)
	case !r.HasAttachedClient() && a.fault(4):
		a.send(c, &wire.Sleep{Owner: owner, Number: a.next(), IdleSince: r.Change, Sessions: []string{id}}, nil)
	case !a.fault(4):
	case r.HasAttachedClient():
		a.send(c, &wire.Detach{Session: id, Epoch: r.Epoch, Owner: owner, Number: r.AttachHigh}, nil)
	default:
		a.send(
			c,
			&wire.Attach{Session: id, Epoch: r.Epoch, Owner: owner, Number: r.AttachHigh + 1, Client: []byte(testClient), Fresh: true},
			nil,
		)
	}
}

// disturb fences or restarts a worker, stops a cell, or changes the list of cells.
func (a *actors) disturb(c *testCell) {
	first, w := a.cells[0], a.workerOf(c)
	switch n := a.rnd.IntN(10); {
	case n < 2 && w.Worker == c.s.Workers()[0].Id: // the other worker stays valid
		a.send(c, fenceCmd(w), nil)
	case n < 5:
		a.send(c, registerCmd(w.Worker, fmt.Sprint(a.next()), w.Incarnation), nil)
	case n < 7:
		c.down = true
	case first.down || first.s.Cells().Row() == nil:
	case n < 9 && len(first.s.Cells().List().GetMembers()) < 4:
		added := a.addCell()
		if !a.oneIn(4) {
			a.setState(added, wire.CellState_CELL_STATE_ACTIVE)
		}
	case c != first:
		a.setState(
			c,
			pick(
				a.world,
				[]wire.CellState{wire.CellState_CELL_STATE_ACTIVE, wire.CellState_CELL_STATE_LEAVING, wire.CellState_CELL_STATE_LEAVING},
			),
		)
	}
}

func (a *actors) setState(c *testCell, to wire.CellState) {
	a.apply(a.cells[0], commandOf(&wire.SetCellState{Cell: c.id, State: to}))
}

// copyRoster sends a cell's record, and sometimes its roster and its clock, to another cell.
func (a *actors) copyRoster(from, to *testCell) {
	cells := from.s.Cells()
	own := cells.Record(from.id)
	key := [2]uint64{uint64(from.id), own.Version}
	if old := a.records[key]; old != nil && !proto.Equal(old, own) {
		a.t.Fatalf("a record has changed, and its version has not:\n%v\n%v", old, own)
	}
	a.records[key] = own
	cmd := &wire.CopyRoster{Records: []*wire.CellRecord{own}}
	if !a.oneIn(3) {
		cmd.Records = append(cmd.Records, cells.Others()...)
	}
	if a.oneIn(20) {
		cmd.ClockUs = cells.OpenClockUS()
	}
	a.send(to, cmd, nil)
}

// carryMessages takes one step of a cell's courier.
func (a *actors) carryMessages(c *testCell) {
	cells := c.s.Cells()
	var inboxes []string
	cells.OutgoingInboxes("", func(uint32) bool { return false }, func(inbox string) bool {
		inboxes = append(inboxes, inbox)
		return true
	})
	to := pick(a.world, a.cells)
	if len(inboxes) > 0 && !a.oneIn(4) {
		to = a.likelyCellOf(pick(a.world, inboxes))
	}
	if a.fault(4) {
		inboxes = sessionIDs
	}
	if batch := cells.PendingBatch(to.id); batch != nil {
		a.send(to, batch, func(res *wire.Result) {
			a.send(c, &wire.SettleMessages{Cell: to.id, Number: batch.Number, Receipts: res.Receipts}, nil)
		})
	} else if cells.OutgoingMessages() > 0 {
		a.send(c, &wire.DispatchMessages{Cell: to.id, Number: cells.Link(to.id).GetSent() + 1, Inboxes: inboxes}, func(*wire.Result) {
			if a.oneIn(2) {
				a.carryMessages(c)
			}
		})
	}
}

// beginHandoff takes one step of the leader of a cell that has no outgoing handoff.
func (a *actors) beginHandoff(c *testCell) {
	cells, own := c.s.Cells(), c.s.Cells().Own()
	other, leaving := pick(a.world, cells.Others()), cells.List().Member(c.id).GetState() == wire.CellState_CELL_STATE_LEAVING
	switch h := other.GetIncoming(); {
	case other == nil:
	case h != nil && h.Source == c.id:
		a.send(c, &wire.OfferSlots{Handoff: h}, nil)
	case c.id == wire.FirstCell && other.Retired:
		a.send(c, &wire.RemoveCell{Cell: other.Id}, func(res *wire.Result) { a.seen["removed cell"] += asInt(!res.Duplicate) })
	case leaving && !own.Retired && (len(own.Slots) == 0 || a.oneIn(8)):
		a.send(c, &wire.RetireCell{}, nil)
	case len(own.Slots) > 0 && cells.List().Member(other.Id).GetState() == wire.CellState_CELL_STATE_ACTIVE && (leaving || a.fault(2)):
		run := pick(a.world, own.Slots)
		h := &wire.Handoff{Generation: own.Generation + 1, Source: c.id, Target: other.Id, First: run.First, Count: run.Count}
		blocks := run.Count / slotsInBlock
		if !leaving {
			skipped := a.rnd.Uint32N(blocks)
			h.First, h.Count = run.First+skipped*slotsInBlock, (1+a.rnd.Uint32N(blocks-skipped))*slotsInBlock
		}
		a.send(
			a.cell(other.Id),
			&wire.ExpectSlots{Handoff: h, FeatureLevel: wire.FeatureLevel},
			func(*wire.Result) { a.copyRoster(a.cell(other.Id), c) },
		)
	}
}

// advanceHandoff takes one step of an outgoing handoff, which may be premature.
func (a *actors) advanceHandoff(c *testCell, h *wire.Handoff) {
	cells, to := c.s.Cells(), a.cell(h.Target)
	sessions, _ := cells.ScanSessions(h, "")
	parcels := cells.ExportedAfter("", len(sessionIDs))
	if a.oneIn(2) {
		parcels = slices.DeleteFunc(parcels, to.s.Cells().HasImported)
	}
	switch {
	case a.oneIn(8):
		a.copyRoster(c, to)
	case len(parcels) > 0 && a.oneIn(3):
		a.importParcels(c, h, nil, parcels[:1+a.rnd.IntN(len(parcels))]...)
	case len(sessions) > 0 && !a.oneIn(10):
		a.export(c, h, pick(a.world, sessions))
	case cells.OwnSlots() == nil && a.fault(4):
		a.send(c, &wire.OfferSlots{Handoff: h, HoldUs: second}, nil)
	case cells.OwnSlots() == nil:
		a.send(c, &wire.CedeSlots{Handoff: h}, nil)
	case a.oneIn(2):
		a.send(c, &wire.ForgetSlots{Handoff: h}, func(*wire.Result) { a.seen["handoff"]++ })
	default:
		page := &wire.ImportSessions{}
		page.Revocations, _ = cells.ScanRevocations(h, "")
		page.Rows, _ = cells.ScanRecords(h, "")
		cells.Address(page, h)
		a.send(to, page, func(*wire.Result) {
			if own := c.s.Cells().OwnSlots(); proto.Equal(own.GetHandoff(), h) {
				a.send(to, own, func(*wire.Result) { a.copyRoster(to, c) })
			}
		})
	}
}

// export takes one step of a session's move to the target of h.
func (a *actors) export(c *testCell, h *wire.Handoff, sum state.Summary) {
	target := ownerOfRow(pick(a.world, c.s.Cells().Record(h.Target).GetWorkers()))
	switch {
	case a.fault(3):
		for i := 0; i < 3 && c.s.HasSession(sum.ID); i++ {
			a.copyPiece(c, h, sum.ID, pick(a.world, []int{200, 1 << 20}))
		}
	case sum.Asleep || !sum.Valid && a.oneIn(2) || a.fault(10):
		a.send(c, &wire.ExportUnowned{Handoff: h, Sessions: []string{sum.ID, pick(a.world, sessionIDs)}}, nil)
	case sum.Migration != 0 && a.oneIn(4):
		a.send(c, abortCmd(sum.Migration), nil)
	case sum.Migration != 0:
		pivot := &wire.CommitPivot{
			Migration: sum.Migration,
			Change:    sum.Change - uint64(asInt(a.fault(10))),
			Attested:  sum.Migration * uint64(asInt(!a.fault(10))),
		}
		a.send(c, pivot, func(*wire.Result) {
			if !a.fault(4) { // otherwise the target has died
				a.importParcels(c, h, [][]byte{[]byte(testClient)}[:asInt(sum.Attached > 0)], sum.ID)
			}
			a.send(c, endCmd(sum.Migration, 1), nil)
		})
	case sum.Attached > 0 && !a.fault(8) || a.oneIn(4):
		a.send(c, &wire.BeginMigration{
			Nonce: fmt.Append(
				nil,
				a.next(),
			),
			Session:     sum.ID,
			SourceEpoch: sum.Epoch,
			Source:      sum.Owner,
			Target:      target,
			DeadlineUs:  c.s.TimeUS() + 30*second,
		}, nil)
	default:
		a.send(
			c,
			&wire.MoveIdle{
				Source:  sum.Owner,
				Number:  a.next(),
				Moves:   []*wire.PlannedMove{{Session: sum.ID, Epoch: sum.Epoch}},
				Targets: []*wire.Owner{target},
			},
			nil,
		)
	}
}

// importParcels sends exported sessions to the target of h. The import is live unless warm is nil.
func (a *actors) importParcels(c *testCell, h *wire.Handoff, warm [][]byte, ids ...string) {
	if !isSameHandoff(c.s.Cells().Own().GetOutgoing(), h) {
		return
	}
	pages := readParcels(c.s, h, pick(a.world, []int{2000, 1 << 20}), ids...)
	var sendFrom func(i int)
	sendFrom = func(i int) {
		if i == len(pages)-1 {
			pages[i].Live, pages[i].Warm = warm != nil, warm
		}
		if i < len(pages) {
			a.send(a.cell(h.Target), pages[i], func(*wire.Result) { sendFrom(i + 1) })
		}
	}
	sendFrom(0)
}

// readParcels returns the commands that import sessions, with about maxBytes of one session's rows in each. It returns
// none if a session is not exported.
func readParcels(s *testStore, h *wire.Handoff, maxBytes int, ids ...string) []*wire.ImportSessions {
	page := &wire.ImportSessions{}
	pages := []*wire.ImportSessions{page}
	for _, id := range ids {
		parcel := s.Cells().Parcel(id)
		if parcel == nil {
			return nil
		}
		for r := (state.ParcelReader{}); ; {
			if _, more := r.Read(s.Cells(), parcel, page, maxBytes); !more {
				break
			}
			page = &wire.ImportSessions{}
			pages = append(pages, page)
		}
		page.Parcels = append(page.Parcels, parcel)
	}
	for _, page := range pages {
		s.Cells().Address(page, h)
	}
	return pages
}
