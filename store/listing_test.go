package store

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/storetest"
)

var testTags = []string{"open", "user:ada", "user:bob"}

// listing draws the listing of a Write.
func (g *generator) listing() *wire.Listing {
	if g.number("lists", 2) != 0 {
		return nil
	}
	l := &wire.Listing{Order: int64(g.number("order", 2)) - 1, Summary: []byte(g.pick("summary", "", "1", `"a longer title"`))}
	for _, tag := range testTags {
		if g.number("tagged", 1) == 1 {
			l.Tags = append(l.Tags, tag)
		}
	}
	return l
}

func queryOf(tag, prefix string) state.TagQuery {
	return state.TagQuery{Tag: tag, Prefix: prefix, Own: true, Others: true, Limit: 100}
}

// listAll returns the sessions of all pages.
func listAll(s *Store, q state.TagQuery) []state.Tagged {
	view := s.View()
	defer view.Close()
	return listAllIn(view, q)
}

func listAllIn(view state.View, q state.TagQuery) (all []state.Tagged) {
	for {
		page := view.ListByTag(q)
		all = append(all, page.Sessions...)
		if page.Next == nil {
			return all
		}
		q.After = page.Next
	}
}

func describeTagged(list []state.Tagged) string {
	var parts []string
	for _, t := range list {
		parts = append(parts, fmt.Sprintf("%s %d %s", t.ID, t.Order, t.Summary))
	}
	return strings.Join(parts, ", ")
}

// checkTagLists compares the lists of testTags with the listings of the sessions whose ids have no type.
func checkTagLists(t fataler, s *testStore, sessions []*wire.SessionRow) {
	t.Helper()
	view := s.View()
	defer view.Close()
	for _, tag := range testTags {
		var want []state.Tagged
		for _, r := range sessions {
			if l := r.Listing; slices.Contains(l.GetTags(), tag) && !r.Closing && wire.TypePrefix(r.Id) == "" {
				want = append(want, state.Tagged{Rank: state.Rank{Order: l.Order, ID: r.Id}, Summary: l.Summary})
			}
		}
		slices.SortFunc(want, func(a, b state.Tagged) int { return a.Compare(b.Rank) })
		q := queryOf(tag, "")
		q.Limit = 2
		got := slices.DeleteFunc(listAllIn(view, q), func(t state.Tagged) bool { return t.Departed })
		if describeTagged(got) != describeTagged(want) {
			t.Fatalf("the list of %s is %q, want %q", tag, describeTagged(got), describeTagged(want))
		}
	}
}

func (h *harness) writeOfHook(id string, w *wire.Write) *wire.Command {
	r := h.row(id)
	w.Session, w.Epoch, w.Owner, w.Origin, w.Seen = id, r.Epoch, r.Owner, fromHook(), r.Change
	return commandOf(w)
}

// openListed opens a session as a user, and gives it a listing whose summary is 1.
func (h *harness) openListed(id, opener string, order int64, tags ...string) {
	h.t.Helper()
	h.ok(with(h.openCmd(id, "w1"), func(c *wire.Command) { c.GetOpen().Identity = opener }))
	h.ok(h.writeOfHook(id, &wire.Write{Listing: &wire.Listing{Tags: tags, Order: order, Summary: []byte("1")}}))
}

func (h *harness) expectList(q state.TagQuery, want string) {
	h.t.Helper()
	if got := describeTagged(listAll(h.s.Store, q)); got != want {
		h.t.Fatalf("%+v lists %q, want %q", q, got, want)
	}
}

func TestListOfATag(t *testing.T) {
	h := newHarness(t)
	h.openListed("chat:b", "ada", 5, "user:ada")
	h.openListed("chat:a", "bob", 5, "user:ada", "user:bob")
	h.openListed("chat:c", "ada", -wire.OrderMax, "user:ada")
	h.openListed("chat:d", "", wire.OrderMax, "user:ada")
	h.openListed("doc:a", "ada", 7, "user:ada")
	q := queryOf("user:ada", "chat:")
	for q.Limit = 1; q.Limit <= 5; q.Limit++ {
		h.expectList(q, "chat:d 9007199254740991 1, chat:a 5 1, chat:b 5 1, chat:c -9007199254740991 1")
	}
	q.Own = false
	h.expectList(q, "chat:d 9007199254740991 1, chat:a 5 1")
	q.Own, q.Others = true, false
	h.expectList(q, "chat:b 5 1, chat:c -9007199254740991 1")
}

func TestEndedSessionLeavesNoListing(t *testing.T) {
	h, q := newHarness(t), queryOf("open", "chat:")
	for _, id := range []string{"chat:closed", "chat:closing", "chat:expired"} {
		h.openListed(id, "ada", 1, "open")
	}
	h.ok(h.closeCmd("chat:closed"))
	h.ok(h.writeOfHook("chat:closing", &wire.Write{Close: true}))
	h.expectList(q, "chat:expired 1 1")
	h.tick(2 * ttl)
	h.ok(h.expireCmd("chat:expired"))
	h.ok(with(h.openCmd("chat:expired", "w1"), func(c *wire.Command) { c.GetOpen().Nonce = []byte("again") }))
	h.expectList(q, "")
}

func TestWithdrawnAccessLeavesTheList(t *testing.T) {
	h, bobs := newHarness(t), queryOf("user:bob", "chat:")
	h.openListed("chat:1", "ada", 1, "user:ada", "user:bob")
	h.openListed("chat:2", "ada", 2, "user:bob")
	h.ok(commandOf(&wire.Revoke{Session: "chat:2", Identity: "bob", IssuedUs: 10}))
	bobs.User, bobs.IssuedUS = "bob", 10
	h.expectList(bobs, "chat:1 1 1")
	bobs.IssuedUS = 11
	h.expectList(bobs, "chat:2 2 1, chat:1 1 1")

	h.useUpBudget(0)
	h.ok(h.writeOfHook("chat:1", &wire.Write{Expel: []string{"bob"}}))
	h.ok(h.writeOfHook("chat:2", &wire.Write{Listing: &wire.Listing{}}))
	h.expectList(bobs, "")
	h.expectList(queryOf("user:ada", "chat:"), "chat:1 1 1")
}

func TestListingCountsTowardsBytes(t *testing.T) {
	h := newHarness(t)
	empty := h.open("s", "w1").Bytes
	l := &wire.Listing{Tags: []string{"open"}, Summary: []byte(`"title"`)}
	h.useUpBudget(uint64(state.ListingBytes(l)) - 1)
	h.refuse(wire.Code_BUDGET_EXCEEDED, h.writeOfHook("s", &wire.Write{Listing: l}))
	h.useUpBudget(uint64(state.ListingBytes(l)))
	h.ok(h.writeOfHook("s", &wire.Write{Listing: l}))
	h.refuse(wire.Code_BAD_REQUEST, h.writeOfHook("s", &wire.Write{Listing: &wire.Listing{Tags: []string{"b", "a"}}}))
	if grown := h.row("s").Bytes - empty; grown != uint64(state.ListingBytes(l)) {
		t.Errorf("the session has grown by %d bytes", grown)
	}
}

func TestRestoreBringsTheListingBack(t *testing.T) {
	h, r, q := newHarness(t), newRestore(true), queryOf("user:ada", "")
	q.Others = false
	h.openListed("s", "ada", 1, "user:ada")
	r.number = h.ok(commandOf(r.begin)).Current
	h.ok(r.stage(&wire.RestorePage{Listing: &wire.Listing{Tags: []string{"user:ada"}, Order: 2, Summary: []byte("2")}}))
	r.pages++
	h.expectList(q, "s 1 1")
	h.ok(r.end(false))
	h.expectList(q, "s 2 2")
}

// listedStore has sessions with listings, and skips the checks of a harness.
type listedStore struct {
	*Store
	t testing.TB
}

func newListedStore(t testing.TB, s *Store) listedStore {
	l := listedStore{s, t}
	l.apply(commandOf(&wire.InitCluster{ClusterId: []byte("c"), DiskBudget: 1 << 40}), registerCmd("w1", "n", 0))
	return l
}

func (s listedStore) apply(cmds ...*wire.Command) {
	results, _ := s.Apply(s.Index()+1, &wire.Entry{Commands: cmds})
	for _, res := range results {
		if res.Code != wire.Code_OK {
			s.t.Fatal(res)
		}
	}
}

func (s listedStore) add(id, opener string, order int, tag string) {
	owner := &wire.Owner{Worker: "w1", Incarnation: 1}
	l := &wire.Listing{Tags: []string{tag}, Order: int64(order), Summary: []byte(`{"title":"Holidays"}`)}
	s.apply(
		commandOf(&wire.OpenSession{
			Session: id, Nonce: []byte(id), SecretHash: []byte("h"), TtlUs: ttl, Owner: owner, DeadlineUs: 1, Identity: opener,
		}),
		commandOf(&wire.Write{Session: id, Epoch: s.Epochs() + 1, Owner: owner, Origin: fromHook(), Follows: true, Listing: l}),
	)
}

// addChats adds n sessions. Ada has opened 100 of them. Eve has shared half of the rest with her, in higher orders.
func (s listedStore) addChats(n int) {
	for i := range n {
		id := fmt.Sprint("chat:", i)
		switch {
		case i%(n/100) == 0:
			s.add(id, "ada", i, "user:ada")
		case i%2 == 0:
			s.add(id, "eve", n+i, "user:ada")
		default:
			s.add(id, fmt.Sprint("u", i), i, fmt.Sprint("user:u", i))
		}
	}
}

func TestFirstPageReadsAsManyRowsAmongMoreSessions(t *testing.T) {
	countReads := func(sessions int) (counts []int) {
		engine := storetest.NewEngine(nil)
		s := newListedStore(t, mustOpen(engine))
		s.addChats(sessions)
		view := s.View()
		defer view.Close()
		for _, others := range []bool{true, false} {
			before := engine.Reads()
			page := view.ListByTag(state.TagQuery{Tag: "user:ada", Prefix: "chat:", Own: true, Others: others, Limit: 100, User: "ada"})
			if len(page.Sessions) != 100 {
				t.Fatalf("the page has %d sessions", len(page.Sessions))
			}
			counts = append(counts, engine.Reads()-before)
		}
		return counts
	}
	few, many := countReads(1000), countReads(10_000)
	if !slices.Equal(few, many) || slices.Max(many) > 700 {
		t.Errorf("a page of all chats, and one of her own, read %v rows among 1,000 sessions, and %v among 10,000", few, many)
	}
}

// A back end whose token covers a part of a type shares the list of a tag with others.
func TestNarrowPrefixHidesOtherIDs(t *testing.T) {
	s := newListedStore(t, New())
	for i := range 1100 {
		s.add(fmt.Sprint("doc:a-", i), "", 3, "open")
		s.add(fmt.Sprint("doc:z-", i), "", 2, "open")
	}
	for order := 1; order <= 4; order++ {
		s.add(fmt.Sprint("doc:m-", order), "", order, "open")
	}
	view, q := s.View(), queryOf("open", "doc:m-")
	defer view.Close()
	var pages []string
	for {
		page := view.ListByTag(q)
		pages = append(pages, fmt.Sprint(len(page.Sessions), page.Next))
		if page.Next == nil {
			break
		}
		q.After = page.Next
	}
	if want := []string{"1 &{3 }", "2 &{1 }", "1 <nil>"}; !slices.Equal(pages, want) {
		t.Errorf("the pages are %q, want %q", pages, want)
	}
}
