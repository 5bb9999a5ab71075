package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/storetest"
	"github.com/baton-cluster/baton/store/table"
)

// This file declares two tables of which the product knows nothing.

// note is a row of a session that expires.
type note struct {
	name, text string
	untilUS    uint64
}

var notes = table.Declare(&table.Table[note]{
	ID: 250, Name: "notes", InSpace: true,
	Key: func(k table.Key, n *note) table.Key { return k.Tail(n.name) },
	Code: func(n *note, c *table.Coder) {
		c.String(&n.name)
		c.String(&n.text)
		c.Uint(&n.untilUS)
	},
	Charge: func(n *note) int { return len(n.text) },
	Expiry: &table.Expiry[note]{At: func(n *note) *uint64 { return &n.untilUS }, Prompt: true},
})

// receipt is a row about a session that outlives it.
type receipt struct {
	session, payer string
	cents          uint64
}

var (
	receipts = table.Declare(&table.Table[receipt]{
		ID: 251, Name: "receipts of payments", Travels: true,
		Key: func(k table.Key, r *receipt) table.Key { return state.SessionKey(k, r.session).Tail(r.payer) },
		Code: func(r *receipt, c *table.Coder) {
			c.String(&r.session)
			c.String(&r.payer)
			c.Uint(&r.cents)
		},
		Sums: []*table.Sum[receipt]{centsOfPayer},
	})
	centsOfPayer = &table.Sum[receipt]{ID: 252, Term: func(k table.Key, r *receipt) (table.Key, table.Counts) {
		return k.Tail(r.payer), table.Counts{int64(r.cents)}
	}}
)

func addNote(session, name, text string, lifeUS uint64) func(*state.Tx) {
	return func(tx *state.Tx) {
		notes.In(&tx.Edit(session).Rows).Put(tx, &note{name, text, tx.TimeUS() + lifeUS})
	}
}

// notesOf returns the name and the seconds left of each note.
func notesOf(s *testStore, session string) (list []string) {
	for n := range notes.In(&s.Header(session).Rows).All(s) {
		list = append(list, fmt.Sprint(n.name, " ", (n.untilUS-s.TimeUS())/second))
	}
	return list
}

func wantNotes(t *testing.T, s *testStore, session string, want ...string) {
	t.Helper()
	if got := notesOf(s, session); !slices.Equal(got, want) {
		t.Fatalf("the notes are %q, want %q", got, want)
	}
}

func TestDeclaredRowsAreHashedAndCharged(t *testing.T) {
	a, b := newHarness(t).attached(), newHarness(t).attached()
	before := a.s.RowBytes()
	a.edit(addNote("s", "n", "seven b", second))
	b.edit(addNote("s", "n", "seven c", second))
	if a.s.Hash() == b.s.Hash() {
		t.Error("states with different notes have the same hash")
	}
	if sum, _ := a.s.Session("s"); a.s.RowBytes() != before+7 || sum.Bytes != before+7 {
		t.Errorf("%d bytes have become %d, of which the session has %d", before, a.s.RowBytes(), sum.Bytes)
	}
	b.edit(addNote("s", "n", "seven b", second))
	a.edit(func(*state.Tx) {})
	if a.s.Hash() != b.s.Hash() {
		t.Error("states with the same notes have different hashes")
	}
}

func TestDeclaredRowsExpire(t *testing.T) {
	h := newHarness(t).attached()
	before := h.s.RowBytes()
	h.edit(addNote("s", "early", "text", 2*second))
	h.edit(addNote("s", "late", "text", 5*second))
	if at, _ := h.s.NextDeadline(); at != 2*second {
		t.Errorf("the next deadline is %d", at)
	}
	h.tick(2 * second)
	wantNotes(t, h.s, "s", "late 3")
	h.tick(3 * second)
	wantNotes(t, h.s, "s")
	if h.s.RowBytes() != before {
		t.Errorf("%d bytes are left of %d", h.s.RowBytes(), before)
	}
}

func TestDeclaredRowsAreRestored(t *testing.T) {
	h := newHarness(t).attached()
	h.edit(addNote("s", "n", "text", 9*second))
	h.s = load(t, records(t, h.s.Snapshot()))
	if err := h.s.RecoverAsNewCluster(recovery(h.s, 0)); err != nil {
		t.Fatal(err)
	}
	h.index = h.s.Index()
	wantNotes(t, h.s, "s", "n 9")
	h.tick(9 * second)
	wantNotes(t, h.s, "s")
}

func TestDeclaredRowsEndWithTheirSession(t *testing.T) {
	h := newHarness(t).attached()
	h.edit(addNote("s", "n", "text", 9*second))
	h.ok(h.closeCmd("s"))
	h.engineHasNo(notes.ID)
	h.ok(with(h.openCmd("s", "w1"), func(c *wire.Command) { c.GetOpen().Nonce = []byte("again") }))
	wantNotes(t, h.s, "s")
	h.tick(9 * second) // the note's time comes, and finds nothing
}

func (h *harness) engineHasNo(id byte) {
	h.t.Helper()
	h.s.engine.Scan(nil, nil, func(key, _ []byte) bool {
		if storetest.TableOf(key) == id {
			h.t.Fatalf("the engine has the row %q", key)
		}
		return true
	})
}

func TestDeclaredRowsMoveToAnotherCell(t *testing.T) {
	w := newTwoCells(t, "s0")
	w.from.s.edit(addNote("s0", "n", "text", 9*second))
	w.from.s.edit(func(tx *state.Tx) { receipts.Put(tx, &receipt{"s0", "ada", 250}) })
	w.from.replica = load(t, records(t, w.from.s.Snapshot())).Store
	w.move("s0")
	wantNotes(t, w.to.s, "s0", "n 9") // although the cells have different times
	if cents := centsOfPayer.Get(w.to.s, table.Key("ada"))[0]; cents != 250 {
		t.Errorf("the new cell has receipts for %d cents", cents)
	}
	w.passTime(9 * second)
	for _, c := range w.cells {
		w.mustApply(c, &wire.Tick{})
		w.reload(c)
	}
	wantNotes(t, w.to.s, "s0")
}

func TestReopenedStoreReadsOnlyWhatItServes(t *testing.T) {
	reads := func(sessions int) int {
		engine := storetest.NewEngine(nil)
		fill(t, mustOpen(engine), sessions)
		engine = engine.Reopen()
		s := mustOpen(engine)
		write := writeTo(7, 2, s.Header(sessionID(7)).Change, put("key3", "value"))
		res, _ := s.Apply(s.Index()+1, &wire.Entry{Commands: []*wire.Command{write}})
		if res[0].Code != wire.Code_OK || s.Counts().Sessions != sessions {
			t.Fatalf("the write has the result %v, and there are %d of %d sessions", res[0], s.Counts().Sessions, sessions)
		}
		return engine.Reads()
	}
	if few, many := reads(10), reads(1000); few != many {
		t.Errorf("opening the store and one write read %d entries with 10 sessions, and %d with 1,000", few, many)
	}
}
