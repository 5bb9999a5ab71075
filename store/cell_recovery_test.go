package store

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// trio is a cluster of three cells, indexed by id, whose leaders' steps a test takes one by one.
type trio struct {
	t     *testing.T
	cells []*testStore
	floor uint64
}

func newTrio(t *testing.T) *trio {
	c := &trio{t: t}
	for id, name := range []string{"", "b", "c"} {
		init := &wire.InitCluster{ClusterId: []byte("cluster"), FeatureLevel: wire.FeatureLevel}
		if id > 0 {
			added := c.must(0, &wire.AddCell{Name: name, LogId: []byte(name)})
			c.must(0, &wire.SetCellState{Cell: added.Cell, State: wire.CellState_CELL_STATE_ACTIVE})
			init.Cell = &wire.NewCell{Id: added.Cell, Name: name, LogId: []byte(name), Epochs: added.Epoch}
		}
		c.cells = append(c.cells, newTestStore())
		c.must(uint32(id), init)
		c.register(uint32(id))
	}
	c.exchange()
	return c
}

func (c *trio) apply(cell uint32, m proto.Message) *wire.Result {
	s := c.cells[cell]
	results, _ := s.Apply(s.Index()+1, &wire.Entry{TimeUs: s.AssignAfterUS(), Commands: []*wire.Command{commandOf(m)}})
	return results[0]
}

func (c *trio) expect(code wire.Code, cell uint32, m proto.Message) *wire.Result {
	c.t.Helper()
	res := c.apply(cell, m)
	if res.Code != code {
		c.t.Fatalf("cell %d: %T %v: %v, want %v", cell, m, m, res.Code, code)
	}
	return res
}

func (c *trio) must(cell uint32, m proto.Message) *wire.Result {
	c.t.Helper()
	return c.expect(wire.Code_OK, cell, m)
}

func (c *trio) worker(cell uint32) *wire.Owner {
	id := fmt.Sprint("w", cell)
	return &wire.Owner{Worker: id, Incarnation: c.cells[cell].Worker(id).GetIncarnation()}
}

func (c *trio) register(cell uint32) {
	w := c.worker(cell)
	c.must(cell, registerCmd(w.Worker, fmt.Sprint("after ", w.Incarnation), w.Incarnation))
}

func (c *trio) openCmd(cell uint32, id string) *wire.OpenSession {
	return &wire.OpenSession{
		Session:    id,
		Nonce:      []byte("nonce"),
		SecretHash: []byte("hash"),
		TtlUs:      ttl,
		Owner:      c.worker(cell),
		DeadlineUs: c.cells[cell].Cells().OpenClockUS() + second,
	}
}

// exchange copies the record of each cell to all others.
func (c *trio) exchange() {
	for range 2 { // a copy may change the receiver's record
		for from, s := range c.cells {
			for to := range c.cells {
				c.must(uint32(to), &wire.CopyRoster{Records: []*wire.CellRecord{s.Cells().Record(uint32(from))}})
			}
		}
	}
}

func (c *trio) export(h *wire.Handoff, id string) {
	if r := c.cells[h.Source].Row(id); r != nil {
		c.apply(h.Source, &wire.Assign{Session: id, Replaces: r.Epoch, Owner: c.worker(h.Source)})
		r = c.cells[h.Source].Row(id)
		c.must(h.Source, &wire.MoveIdle{
			Source:  r.Owner,
			Number:  c.cells[h.Source].Index(),
			Moves:   []*wire.PlannedMove{{Session: id, Epoch: r.Epoch}},
			Targets: []*wire.Owner{c.worker(h.Target)},
		})
	}
}

func (c *trio) importParcel(h *wire.Handoff, id string) {
	for _, page := range readParcels(c.cells[h.Source], h, 1<<20, id) {
		page.Roster = nil
		c.must(h.Target, page)
	}
}

// handoffSteps returns the steps of a handoff of the sessions ids.
func (c *trio) handoffSteps(h *wire.Handoff, ids []string) []func() {
	steps := []func(){
		func() { c.must(h.Target, &wire.ExpectSlots{Handoff: h}) },
		func() { c.exchange(); c.must(h.Source, &wire.OfferSlots{Handoff: h}); c.exchange() },
	}
	for _, id := range ids {
		steps = append(steps, func() { c.export(h, id) }, func() { c.importParcel(h, id) })
	}
	return append(steps,
		func() { c.must(h.Source, &wire.CedeSlots{Handoff: h}) },
		func() { c.must(h.Target, c.cells[h.Source].Cells().OwnSlots()); c.exchange() },
		func() { c.must(h.Source, &wire.ForgetSlots{Handoff: h}); c.exchange() },
	)
}

// resumeHandoff finishes a cell's outgoing handoff, if it has one.
func (c *trio) resumeHandoff(cell uint32, ids []string) {
	h := c.cells[cell].Cells().Own().GetOutgoing()
	if h == nil {
		return
	}
	steps := c.handoffSteps(h, slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return !h.Contains(wire.SlotOf(id)) }))
	if c.apply(h.Target, &wire.ExpectSlots{Handoff: h}).Code == wire.Code_HANDOFF_ENDED {
		steps = steps[len(steps)-1:]
	}
	for _, step := range steps {
		step()
	}
}

func (c *trio) save() (backups [][]*wire.SnapshotRecord) {
	for _, s := range c.cells {
		backups = append(backups, records(c.t, s.Snapshot()))
	}
	return backups
}

func (c *trio) load(cell uint32, backup []*wire.SnapshotRecord) {
	c.cells[cell] = load(c.t, backup)
}

// recover gives a cell a new log, which begins with its present state.
func (c *trio) recover(cell uint32) {
	s := c.cells[cell]
	c.floor++
	b := recovery(s, c.floor)
	b.ClusterID, b.LogID = s.Cluster().GetClusterId(), fmt.Append(nil, "log ", c.floor)
	if err := s.RecoverAsNewCluster(b); err != nil {
		c.t.Fatal(err)
	}
	c.load(cell, records(c.t, s.Snapshot()))
	c.register(cell)
}

// survey fences a recovering cell in the others, and returns its ReconcileCell.
func (c *trio) survey(cell uint32) *wire.ReconcileCell {
	cmd := &wire.ReconcileCell{}
	for other, s := range c.cells {
		if uint32(other) == cell {
			continue
		}
		c.must(uint32(other), &wire.FenceCell{Cell: cell, RecoveredUs: c.cells[cell].Cells().RecoveredUS(cell)})
		c.must(cell, &wire.CopyRoster{Records: append(s.Cells().Others(), s.Cells().Record(uint32(other)))})
		cmd.Reports = append(cmd.Reports, s.Cells().Report(cell))
		if former := s.Cells().Record(cell); former.GetVersion() > cmd.Former.GetVersion() {
			cmd.Former = former
		}
	}
	return cmd
}

// reconcile takes the steps of the recovering cells in turns, the highest id first, until all of them serve.
func (c *trio) reconcile(ids []string) {
	for round := 0; slices.ContainsFunc(c.cells, func(s *testStore) bool { return s.Cells().Recovering() }); round++ {
		if round == 8 {
			c.t.Fatal("the recovering cells wait for each other")
		}
		for _, s := range slices.Backward(c.cells) {
			cell := s.Cells().ID()
			if !s.Cells().Unreconciled() {
				c.must(cell, &wire.PurgeSessions{})
				continue
			}
			cmd := c.survey(cell)
			if c.apply(cell, cmd).Code != wire.Code_SESSIONS_LEFT {
				continue
			}
			for _, p := range cmd.Reports {
				if h := p.Record.Incoming; h != nil && h.Source == cell {
					for _, id := range ids {
						if h.Contains(wire.SlotOf(id)) {
							c.importParcel(h, id)
						}
					}
					c.must(h.Target, &wire.OwnSlots{Handoff: h, Exported: c.cells[h.Target].Cells().Report(cell).Imported})
				}
			}
		}
	}
	c.exchange()
}

// idsInSlots returns n session ids whose slots are from first to end-1.
func idsInSlots(n int, first, end uint32) (ids []string) {
	for i := 0; len(ids) < n; i++ {
		if id := fmt.Sprint("s", i); wire.SlotOf(id) >= first && wire.SlotOf(id) < end {
			ids = append(ids, id)
		}
	}
	return ids
}

// C10: half of the slots move from the first cell to b, and half of those on to c. After each step, some cells are
// restored from their backups of each earlier step.
func TestRestoredCells(t *testing.T) {
	c := newTrio(t)
	staying, once, twice := idsInSlots(1, 0, 2048), idsInSlots(1, 2048, 3072), idsInSlots(2, 3072, 4096)
	ids := slices.Concat(staying, twice, once)
	for _, id := range ids {
		c.must(0, c.openCmd(0, id))
	}
	backups := [][][]*wire.SnapshotRecord{c.save()}
	for _, step := range slices.Concat(
		c.handoffSteps(&wire.Handoff{Generation: 1, Source: 0, Target: 1, First: 2048, Count: 2048}, ids[1:]),
		c.handoffSteps(&wire.Handoff{Generation: 2, Source: 1, Target: 2, First: 3072, Count: 1024}, twice),
	) {
		step()
		backups = append(backups, c.save())
	}
	// For each cell: it runs (-), is restored from the backup (b), or is recovered without a loss (r).
	for _, fates := range []string{"b--", "-b-", "--b", "bb-", "br-", "rb-", "-br", "-rb", "bbb"} {
		for now := range backups {
			for then := range now + 1 {
				if testing.Short() && fates[:2] != "b-" && fates != "-b-" && (now+then)%3 != 0 {
					continue
				}
				if testing.Short() && (now+3*then)%10 != 0 {
					continue
				}
				t.Run(fmt.Sprint(fates, " at step ", now, " from ", then), func(t *testing.T) {
					c := &trio{t: t, cells: make([]*testStore, 3)}
					for cell, fate := range fates {
						c.load(uint32(cell), backups[now][cell])
						if fate == 'b' {
							c.load(uint32(cell), backups[then][cell])
						}
					}
					c.checkRecovery(fates, ids)
				})
			}
		}
	}
}

// checkRecovery recovers the cells whose fate is not "-", and checks the outcome.
func (c *trio) checkRecovery(fates string, ids []string) {
	t := c.t
	epochs, highest := map[string]uint64{}, uint64(0) // of the copies that must not be lost, and of all counters
	for cell, s := range c.cells {
		highest = max(highest, s.Epochs())
		for _, id := range ids {
			epoch := s.Row(id).GetEpoch()
			if header, err := state.HeaderOf(s.Cells().Parcel(id)); err == nil {
				epoch = max(epoch, header.Epoch)
			}
			// A handoff is completed with the copies of its source, and not with the older copies of a third cell.
			if third := c.cells[2].Cells(); cell > 0 || third.Imported() == 0 || !third.Own().GetIncoming().Contains(wire.SlotOf(id)) {
				epochs[id] = max(epochs[id], epoch)
			}
		}
	}
	for cell, fate := range fates {
		cell := uint32(cell)
		if fate != '-' {
			c.recover(cell)
			c.expect(wire.Code_RETRY, cell, c.openCmd(cell, "new"))
			for _, id := range ids {
				c.expect(
					wire.Code_RETRY,
					cell,
					&wire.Assign{Session: id, Replaces: c.cells[cell].Row(id).GetEpoch(), Owner: c.worker(cell)},
				)
			}
			if _, here := c.cells[cell].Cells().CellOf("unknown"); here {
				t.Fatalf("the recovering cell %d reports a session as unknown", cell)
			}
		}
	}
	c.reconcile(ids)
	for cell := range c.cells {
		c.resumeHandoff(uint32(cell), ids)
	}
	var homes [wire.Slots]int
	for cell, s := range c.cells {
		checkInvariants(t, s)
		for _, run := range s.Cells().Own().GetSlots() {
			for slot := run.First; slot < run.First+run.Count; slot++ {
				homes[slot]++
				if slices.ContainsFunc(c.cells, func(o *testStore) bool { return o.Cells().HomeOf(slot) != uint32(cell) }) {
					t.Fatalf("cell %d claims slot %d, and another cell disagrees", cell, slot)
				}
			}
		}
		if fates[cell] != '-' && s.Epochs() < highest+state.CellLeap {
			t.Errorf("the epochs of cell %d go on from %d", cell, s.Epochs())
		}
	}
	if slot := slices.IndexFunc(homes[:], func(n int) bool { return n != 1 }); slot >= 0 {
		t.Fatalf("slot %d has %d homes", slot, homes[slot])
	}
	for _, id := range ids {
		home := c.cells[0].Cells().HomeOf(wire.SlotOf(id))
		for cell, s := range c.cells {
			if r := s.Row(id); uint32(cell) != home && r != nil || uint32(cell) == home && r.GetEpoch() < epochs[id] {
				t.Errorf(
					"cell %d has session %s at epoch %d; its home is %d, and a copy had epoch %d",
					cell,
					id,
					r.GetEpoch(),
					home,
					epochs[id],
				)
			}
		}
	}
}

// newSplitTrio returns a trio with a session in the first cell, and another one in b.
func newSplitTrio(t *testing.T) (c *trio, inFirst, inB string) {
	c, inFirst, inB = newTrio(t), idsInSlots(1, 0, 2048)[0], idsInSlots(1, 2048, 4096)[0]
	for _, step := range c.handoffSteps(&wire.Handoff{Generation: 1, Target: 1, First: 2048, Count: 2048}, nil) {
		step()
	}
	c.must(0, c.openCmd(0, inFirst))
	c.must(1, c.openCmd(1, inB))
	return c, inFirst, inB
}

// dispatch sends a message from a session in b to a session in the first cell, and returns its batch.
func (c *trio) dispatch(from, to string) *wire.DeliverMessages {
	b := c.cells[1]
	c.apply(1, &wire.Assign{Session: from, Replaces: b.Row(from).Epoch, Owner: c.worker(1)})
	r := b.Row(from)
	c.must(
		1,
		&wire.Write{
			Session: from,
			Epoch:   r.Epoch,
			Owner:   r.Owner,
			Origin:  fromHook(),
			Seen:    r.Change,
			Sends:   []*wire.Message{{To: to, Method: "m"}},
		},
	)
	c.must(1, &wire.DispatchMessages{Number: b.Cells().Link(0).GetSent() + 1, Inboxes: []string{to}})
	return b.Cells().PendingBatch(0)
}

func (c *trio) deliver(batch *wire.DeliverMessages) {
	c.must(1, &wire.SettleMessages{Number: batch.Number, Receipts: c.must(0, batch).Receipts})
}

func TestRestoredCellRestartsItsLinks(t *testing.T) {
	for later, want := range []int{2, 4} { // after a later batch, the fate of the backup's batch is unknown, so it is repeated
		c, inFirst, inB := newSplitTrio(t)
		batch := c.dispatch(inB, inFirst)
		backup := c.save()[1]
		c.deliver(batch)
		for range later {
			c.deliver(c.dispatch(inB, inFirst))
		}
		late := c.dispatch(inB, inFirst)
		c.load(1, backup)
		c.recover(1)
		c.survey(1)
		c.expect(wire.Code_RETRY, 0, late)
		c.reconcile(nil)
		c.deliver(c.dispatch(inB, inFirst))
		c.expect(wire.Code_REPLY_GONE, 0, late)
		if got := c.cells[0].WaitingMessages(); got != want || c.cells[1].Cells().OutgoingMessages() != 0 {
			t.Errorf("with %d later batches, %d messages have arrived, want %d", later, got, want)
		}
	}
}

func TestFormerLogCannotAct(t *testing.T) {
	c, _, _ := newSplitTrio(t)
	backup := c.save()[1]
	c.register(1)
	former := c.cells[1].Cells().Record(1)
	former.Version += 1 << 20
	expect := &wire.ExpectSlots{Handoff: &wire.Handoff{Generation: 2, Source: 1, Target: 2, First: 2048, Count: 1}}
	c.load(1, backup)
	c.recover(1)
	c.survey(1)
	c.expect(wire.Code_RETRY, 2, expect)
	c.expect(wire.Code_STALE_EPOCH, 2, &wire.FenceCell{Cell: 1})
	c.reconcile(nil)
	c.expect(wire.Code_HANDOFF_ENDED, 2, expect)
	if !c.must(2, &wire.CopyRoster{Records: []*wire.CellRecord{former}}).Duplicate {
		t.Error("a record of the former log was copied")
	}
}

// The former log of the target may have served the session, so its clients cannot continue.
func TestRestoredTargetDetachesTheClientsOfAParcel(t *testing.T) {
	c, h := newTrio(t), &wire.Handoff{Generation: 1, Target: 1, Count: wire.Slots}
	r := c.must(0, c.openCmd(0, "s")).Row
	r = c.must(0, &wire.Attach{Session: "s", Epoch: r.Epoch, Owner: r.Owner, Client: []byte("c"), Number: 1, Fresh: true}).Row
	for _, step := range c.handoffSteps(h, nil)[:2] {
		step()
	}
	begin := &wire.BeginMigration{
		Nonce:       []byte("n"),
		Session:     "s",
		SourceEpoch: r.Epoch,
		Source:      r.Owner,
		Target:      c.worker(1),
		DeadlineUs:  second,
	}
	m := c.must(0, begin).Migration
	c.must(0, &wire.CommitPivot{Migration: m.Id, Change: r.Change, Attested: m.Id})
	c.recover(1)
	c.reconcile(nil)
	c.resumeHandoff(0, []string{"s"})
	c.load(1, c.save()[1])
	if r = c.cells[1].Row("s"); r == nil || len(r.Attachments)+len(r.Clients) > 0 {
		t.Errorf("imported %v", r)
	}
}

// The source has seen the target own the slots, but the target has lost that.
func TestSourceKeepsParcelsForARecoveringTarget(t *testing.T) {
	c, h := newTrio(t), &wire.Handoff{Generation: 1, Target: 1, Count: wire.Slots}
	backup, steps := c.save()[1], c.handoffSteps(h, nil)
	for _, step := range steps[:len(steps)-1] {
		step()
	}
	c.load(1, backup)
	c.recover(1)
	c.survey(1)
	c.expect(wire.Code_RETRY, 0, &wire.ForgetSlots{Handoff: h})
}

func TestRestoredFirstCellRegainsItsSettings(t *testing.T) {
	for _, empty := range []bool{false, true} {
		c, inFirst, _ := newSplitTrio(t)
		backup := c.save()[0]
		c.must(0, &wire.SetLimits{RedisBudget: 1 << 33})
		c.must(0, &wire.SetCellState{Cell: 2, State: wire.CellState_CELL_STATE_LEAVING})
		c.exchange()
		c.load(0, backup)
		if empty {
			s := New()
			_ = s.BecomeEmptyCell(c.cells[1].Store, wire.FirstCellName)
			c.load(0, records(t, s.Snapshot()))
		}
		c.recover(0)
		partial := c.survey(0)
		partial.Reports = partial.Reports[:1]
		c.expect(wire.Code_RETRY, 0, partial)
		c.reconcile(nil)
		first := c.cells[0]
		if first.Cluster().RedisBudget != 1<<33 || first.Cells().List().Member(2).GetState() != wire.CellState_CELL_STATE_LEAVING ||
			first.Cells().Own().SlotCount() != 2048 || first.HasSession(inFirst) == empty {
			t.Errorf("the first cell has the budget %d, and the record %v", first.Cluster().RedisBudget, first.Cells().Own())
		}
	}
}

func TestPurgeIsBoundedAndEndsClients(t *testing.T) {
	c := newTrio(t)
	kept := idsInSlots(1, 0, 1)[0]
	row := c.must(0, c.openCmd(0, kept)).Row
	attach := &wire.Attach{Session: kept, Epoch: row.Epoch, Owner: row.Owner, Number: 1, Client: []byte("client"), Fresh: true}
	c.must(0, attach)
	empty := c.save()[0]
	for _, id := range idsInSlots(purgeMax, 1, wire.Slots) {
		c.must(0, c.openCmd(0, id))
	}
	full := c.save()[0]
	c.load(0, empty)
	for _, step := range c.handoffSteps(&wire.Handoff{Generation: 1, Target: 1, First: 1, Count: wire.Slots - 1}, nil) {
		step()
	}
	c.load(0, full)
	c.recover(0)
	c.must(0, c.survey(0))
	for _, recovering := range []bool{true, false} {
		c.must(0, &wire.PurgeSessions{})
		if c.cells[0].Cells().Recovering() != recovering {
			t.Fatalf("recovering is %v with %d sessions left", !recovering, c.cells[0].Counts().Sessions)
		}
	}
	if n := c.cells[0].Counts().Sessions; n != 1 {
		t.Fatalf("%d sessions are left", n)
	}
	attach.Owner, attach.Fresh = c.worker(0), false
	attach.Epoch = c.must(0, &wire.Assign{Session: kept, Replaces: row.Epoch, Owner: attach.Owner}).Epoch
	c.expect(wire.Code_CLIENT_GONE, 0, attach)
}

// The snapshots of one moment are a complete set, unless a session or a slot is between two cells.
func TestPartsAddUp(t *testing.T) {
	c := newTrio(t)
	c.must(0, c.openCmd(0, "s"))
	sumOf := func(cells ...*testStore) (sum uint64) {
		for _, s := range cells {
			sum += s.Snapshot().Part().Sum
		}
		return sum
	}
	before := sumOf(c.cells[1:]...)
	if sumOf(c.cells[:2]...) == 0 {
		t.Error("a set is complete without a cell")
	}
	var complete []bool
	for _, step := range c.handoffSteps(&wire.Handoff{Generation: 1, Target: 1, Count: wire.Slots}, []string{"s"}) {
		step()
		complete = append(complete, sumOf(c.cells...) == 0)
	}
	if want := []bool{true, true, false, true, true, false, true}; !slices.Equal(complete, want) || before+sumOf(c.cells[0]) == 0 {
		t.Errorf("complete after each step: %v, want %v", complete, want)
	}
}

// Two restored cells that survey each other at the same time must not both take the unclaimed slots.
func TestRestoredCellsTakeTurns(t *testing.T) {
	c := newTrio(t)
	c.recover(1)
	c.recover(2)
	lower, higher := c.survey(1), c.survey(2)
	c.must(1, lower)
	c.expect(wire.Code_SESSIONS_LEFT, 2, higher)
}
