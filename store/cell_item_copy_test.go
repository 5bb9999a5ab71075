package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/storetest"
	"github.com/baton-cluster/baton/store/table"
)

// copyPiece takes one step of the copy of a session's items.
func (a *actors) copyPiece(c *testCell, h *wire.Handoff, id string, maxBytes int) {
	cells := c.s.Cells()
	p := cells.ItemCopy(id)
	if p == nil {
		a.send(c, &wire.CopyItems{Handoff: h, Session: id}, nil)
		return
	}
	piece := cells.NextItems(c.s.Header(id), p, maxBytes)
	if p.ScannedAll || a.oneIn(3) {
		piece = cells.NextChanges(c.s.Header(id), p, maxBytes)
	}
	cmd := &wire.ImportSessions{Pieces: []*wire.ItemPiece{piece.ItemPiece}}
	cells.Address(cmd, h)
	a.send(a.cell(h.Target), cmd, func(*wire.Result) { a.send(c, piece.Settle, nil) })
}

// copyAll completes the copy of session s0.
func (w *twoCells) copyAll() {
	for p := w.from.s.Cells().ItemCopy("s0"); p == nil || !p.ScannedAll; p = w.from.s.Cells().ItemCopy("s0") {
		w.copyPiece(w.from, w.handoff, "s0", 200)
	}
}

func (w *twoCells) appendItems(values ...string) wire.Code {
	return w.write(
		"s0",
		&wire.Write{Collections: []*wire.CollectionChange{appendTo(w.from.s.Header("s0").Collection("l"), "l", values...)}},
	)
}

// changeRandomItem sets or deletes an item of one of two maps of session s0, or clears the map. values is their model.
func (w *twoCells) changeRandomItem(values map[string]map[string]string) {
	name, key, value := pick(w.world, []string{"m", "n"}), fmt.Sprint(w.rnd.IntN(12)), fmt.Sprint(w.next())
	c := changeItems(name, 0, setItem(key, value))
	if c.Clear = values[name] == nil || w.oneIn(25); c.Clear {
		values[name] = map[string]string{}
	}
	old, exists := values[name][key]
	values[name][key] = value
	if exists {
		c.Items[0].Replaced = state.Replacing([]byte(old))
	}
	if exists && w.oneIn(2) {
		c.Items[0] = deleteItem(key, old)
		delete(values[name], key)
	}
	payer := wire.UserKey(pick(w.world, []string{"", "bob", "eve"})).Encode()
	if code := w.write("s0", &wire.Write{Collections: []*wire.CollectionChange{c}, User: payer}); code != wire.Code_OK {
		w.t.Fatal(code)
	}
}

// storedItems returns the sorted keys and values of all items and their payers in a cell's engine, without their spaces.
func storedItems(c *testCell) (list []string) {
	for _, row := range storetest.Entries(c.s.engine) {
		if id := storetest.TableOf(row.Key); id == state.ItemsID || id == state.ItemPayersID {
			_, key := table.Key(row.Key[1:]).CutUint()
			list = append(list, fmt.Sprintf("%q=%q", key, row.Value))
		}
	}
	slices.Sort(list)
	return list
}

// D8: whatever pieces are lost, late or repeated, the last changes complete the copy, and nothing else stays behind.
func TestRandomCopiesOfItems(t *testing.T) {
	for seed := range uint64(20) {
		w, values := newTwoCells(t, "s0"), map[string]map[string]string{}
		w.rnd, w.calm = rand.New(rand.NewPCG(seed, 1)), false
		for step := range 150 {
			switch n := w.rnd.IntN(10); {
			case n < 4 || step < 30:
				w.changeRandomItem(values)
			case n < 5:
				w.appendItems(fmt.Sprint(step))
			case n < 8:
				w.copyPiece(w.from, w.handoff, "s0", 200)
			default:
				w.deliverDelayed()
			}
		}
		w.calm = true
		w.copyAll()
		w.reload(w.from)
		w.reload(w.to)
		w.exportIdle("s0")
		for _, page := range readParcels(w.from.s, w.handoff, 200, "s0") {
			if slices.ContainsFunc(page.Pages, func(p *wire.ParcelPage) bool { return p.Space >= 2 }) {
				t.Fatal("the items are sent again")
			}
			w.deliverDelayed()
			w.mustApply(w.to, page)
		}
		for len(w.delayed) > 0 {
			w.deliverDelayed()
		}
		if got, want := storedItems(w.to), storedItems(w.from); !w.to.s.HasSession("s0") || !slices.Equal(got, want) {
			t.Fatalf("seed %d: the target has %v, want %v", seed, got, want)
		}
		w.reload(w.to)
	}
}

// D8: a session does not arrive with other items than it had.
func TestImportNeedsAllCopiedItems(t *testing.T) {
	w := newTwoCells(t, "s0")
	w.appendItems("1", "2")
	w.copyAll()
	w.appendItems("3")
	cells := w.from.s.Cells()
	w.mustApply(w.from, cells.NextChanges(w.from.s.Header("s0"), cells.ItemCopy("s0"), 200).Settle) // the target has lost the piece
	w.move("s0")
	if w.to.s.HasSession("s0") {
		t.Fatal("the session has arrived without its last item")
	}
	page, parcel := &wire.ImportSessions{}, cells.Parcel("s0")
	(&state.ParcelReader{Whole: true}).Read(cells, parcel, page, 1<<20)
	page.Parcels = append(page.Parcels, parcel)
	cells.Address(page, w.handoff)
	w.mustApply(w.to, page)
	if !w.to.s.HasSession("s0") || !slices.Equal(storedItems(w.to), storedItems(w.from)) {
		t.Fatalf("the target has %v", storedItems(w.to))
	}
}

// D8: staged items and reserved bytes end with their handoff.
func TestHandoffEndsWithoutTheCopiedSession(t *testing.T) {
	w := newTwoCells(t, "s0")
	w.appendItems("1", "2")
	w.copyAll()
	cells, r := w.from.s.Cells(), w.from.s.Row("s0")
	late := &wire.ImportSessions{Pieces: []*wire.ItemPiece{cells.NextChanges(w.from.s.Header("s0"), cells.ItemCopy("s0"), 200).ItemPiece}}
	cells.Address(late, w.handoff)
	if w.to.s.RowBytes() == 0 {
		t.Fatal("staged items do not count against the disk budget")
	}
	w.mustApply(w.from, &wire.CloseSession{Session: "s0", Epoch: r.Epoch, Owner: r.Owner})
	w.mustApply(w.from, &wire.CedeSlots{Handoff: w.handoff})
	w.mustApply(w.to, cells.OwnSlots())
	code := w.apply(w.to, commandOf(late)).Code
	if used, _ := w.to.s.DiskBudget(); code != wire.Code_HANDOFF_ENDED || used != 0 || len(storedItems(w.to)) > 0 ||
		cells.ItemCopy("s0") != nil {
		t.Fatalf("a late piece gets %v; the target keeps %d bytes: %v", code, used, storedItems(w.to))
	}
}

func TestCopySlowsItsWriterWhileItMakesProgress(t *testing.T) {
	w, large := newTwoCells(t, "s0"), strings.Repeat("x", state.ChangedBytesMax*2/3)
	w.copyAll()
	expect := func(want wire.Code, values ...string) {
		t.Helper()
		if got := w.appendItems(values...); got != want {
			t.Fatalf("got %v, want %v", got, want)
		}
	}
	expect(wire.Code_OK, large, large)
	expect(wire.Code_RETRY, "x")
	if code := w.write("s0", &wire.Write{Changes: []*wire.Change{put("k", "v")}}); code != wire.Code_OK {
		t.Fatal(code)
	}
	w.copyPiece(w.from, w.handoff, "s0", 1)
	expect(wire.Code_OK, large)
	expect(wire.Code_RETRY, "x")
	w.passTime(state.CopyPatienceUS)
	expect(wire.Code_OK, "x")
	if w.from.s.Cells().ItemCopy("s0") != nil {
		t.Fatal("the copy has lost a change, and goes on")
	}
}

func TestExpectSlotsReservesDiskBudget(t *testing.T) {
	w := newTwoCells(t, "s0")
	to, h := w.addCell(), &wire.Handoff{Generation: 2, Target: 2, Count: 1}
	tooLarge := commandOf(&wire.ExpectSlots{Handoff: h, DiskBytes: wire.DiskBudgetDefault + 1})
	if res := w.apply(to, tooLarge); res.Code != wire.Code_BUDGET_EXCEEDED {
		t.Fatal(res.Code)
	}
	w.mustApply(to, &wire.ExpectSlots{Handoff: h, DiskBytes: wire.DiskBudgetDefault})
	if !to.s.WouldExceedBudget(1) {
		t.Fatal("nothing is reserved")
	}
	w.to.s.edit(func(tx *state.Tx) { tx.UpdateCellRow(func(row *wire.CellRow) { row.ReservedBytes = 1 << 20 }) })
	w.to.replica = load(t, records(t, w.to.s.Snapshot())).Store
	w.copyRoster(w.from, w.to)
	w.move("s0")
	if used, _ := w.to.s.DiskBudget(); used != 1<<20 || w.to.s.RowBytes() == 0 {
		t.Fatalf("with the import the reservation counts %d bytes", used)
	}
}
