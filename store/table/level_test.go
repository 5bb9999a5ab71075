package table

import (
	"fmt"
	"testing"
)

type shelf struct {
	name, room string
	books      Space
}

type book struct{ title string }

// The release of addedLevel has added an index and a sum of the shelves, and an index of the books.
const addedLevel = 2

func shelfRoom(k Key, s *shelf) Key { return k.Text(s.room).Tail(s.name) }

var (
	shelvesByRoom = &Index[shelf]{ID: 241, Level: addedLevel, Key: shelfRoom}
	shelfCount    = &Sum[shelf]{ID: 242, Level: addedLevel, Term: func(k Key, _ *shelf) (Key, Counts) { return k, Counts{1} }}
	booksByTitle  = &Index[book]{ID: 244, Level: addedLevel, Key: func(k Key, b *book) Key { return k.Text(b.title) }}

	shelves = Declare(&Table[shelf]{
		ID:   240,
		Name: "shelves",
		Key:  func(k Key, s *shelf) Key { return k.Tail(s.name) },
		Code: func(s *shelf, c *Coder) {
			c.String(&s.name)
			c.String(&s.room)
			s.books.Code(c, s.name)
		},
		Spaces:  func(s *shelf) []*Space { return []*Space{&s.books} },
		Hot:     func(*shelf) bool { return true },
		Indexes: []*Index[shelf]{{ID: 245, Key: shelfRoom}, shelvesByRoom},
		Sums:    []*Sum[shelf]{shelfCount},
	})
	books = Declare(&Table[book]{
		ID:      243,
		Name:    "books",
		InSpace: true,
		Key:     func(k Key, b *book) Key { return k.Tail(b.title) },
		Code:    func(b *book, c *Coder) { c.String(&b.title) },
		Indexes: []*Index[book]{booksByTitle},
	})
)

func TestIndexIsBuiltWhenItsLevelIsReached(t *testing.T) {
	const n = 2*buildPageRows + 1
	engine := NewMemory()
	tx := Open(engine)
	tx.SetLevel(addedLevel - 1)
	for i := range n {
		s := &shelf{name: fmt.Sprint(i), room: "hall"}
		s.books.holder = s.name
		books.In(&s.books).Put(tx, &book{"title"})
		shelves.Put(tx, s)
	}
	moveShelf := func(room string) {
		s := shelves.Edit(tx, Key("0"))
		s.room = room
		shelves.Put(tx, s)
	}
	wantEntries := func(when string, want int64) {
		t.Helper()
		tx.Commit()
		got := [3]int64{shelfCount.Get(tx.Reader(), nil)[0]}
		for range shelvesByRoom.Scan(tx.Reader(), Range{}) {
			got[1]++
		}
		for range booksByTitle.Scan(tx.Reader(), Range{}) {
			got[2]++
		}
		if err := tx.Reader().Audit(unpaced); err != nil || got != [3]int64{want, want, want} {
			t.Fatalf("%s, the sum and the indexes have %v rows, want %d; audit: %v", when, got, want, err)
		}
	}
	moveShelf("attic")
	wantEntries("below the level", 0)

	hash := tx.Reader().Hash()
	tx.RaiseLevel(addedLevel)
	wantEntries("after the rise", n)
	if tx.Reader().Hash() != hash {
		t.Error("the rise has changed the hash")
	}
	moveShelf("cellar")
	wantEntries("after the change of a row that was cached", n)

	tx = Open(engine)
	tx.SetLevel(addedLevel)
	tx.RaiseLevel(addedLevel + 1)
	shelves.Put(tx, &shelf{name: "0", room: "porch", books: shelves.Get(tx.Reader(), Key("0")).books})
	wantEntries("after a restart and a further rise", n)
}
