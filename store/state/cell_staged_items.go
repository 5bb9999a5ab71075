package state

import (
	"cmp"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// stagedItems holds, in the target cell, the items that were copied ahead for a session that is about to arrive from
// another cell (see ItemCopy). The row is removed when the session arrives, or when the handoff ends (D8).
type stagedItems struct {
	handoffKey
	// copy and position come from the last piece that was staged. copy identifies the ItemCopy, and position is the log
	// position at which the source cell read the piece.
	copy, position uint64
	collections    []stagedCollection
}

type stagedCollection struct {
	source uint64 // the number of the collection's table.Space in the source cell
	items  table.Space
}

var stagedCopies = table.Declare(&table.Table[stagedItems]{
	ID: 105, Name: "staged items", Suspended: true,
	Key: func(k table.Key, s *stagedItems) table.Key { return s.key(k) },
	Code: func(s *stagedItems, c *table.Coder) {
		s.handoffKey.code(c)
		c.Uint(&s.copy)
		c.Uint(&s.position)
		table.List(c, &s.collections, func(l *stagedCollection, c *table.Coder) {
			c.Uint(&l.source)
			l.items.Code(c, s.id)
		})
	},
	Charge: (*stagedItems).bytes, Spaces: (*stagedItems).spaces,
})

func (s *stagedItems) spaces() (list []*table.Space) {
	for i := range s.collections {
		list = append(list, &s.collections[i].items)
	}
	return list
}

func (s *stagedItems) bytes() (n int) {
	for i := range s.collections {
		n += s.collections[i].items.Bytes()
	}
	return n
}

// stagedItems returns the items that were copied ahead for a session that is about to arrive from another cell. If
// there are none, it returns an empty row, never nil.
func (c Cells) stagedItems(session string) *stagedItems {
	h := c.arriving(session)
	return cmp.Or(stagedCopies.Get(c.r, h.key(table.NewKey())), &stagedItems{handoffKey: h})
}

// IsValidPiece reports whether a batch of a session's items, which another cell has sent, is well formed.
func IsValidPiece(p *wire.ItemPiece) bool {
	isKey := func(key table.Key) bool {
		number, rest := key.CutUint()
		return slices.Contains(p.GetSpaces(), number) && len(rest) > 0 && (rest[0] == ItemsID || rest[0] == ItemPayersID)
	}
	isRow := func(r *wire.Row) bool {
		_, rest := table.Key(r.GetKey()).CutUint()
		return isKey(r.GetKey()) && table.Row{Key: rest, Value: r.GetValue()}.Check(true) == nil
	}
	return p.GetCopy() != 0 && len(p.GetSpaces()) <= wire.AllCollectionsMax &&
		!slices.ContainsFunc(p.GetRows(), func(r *wire.Row) bool { return !isRow(r) }) &&
		!slices.ContainsFunc(p.GetRemoved(), func(key []byte) bool { return !isKey(key) })
}

// HasLaterPiece reports whether the batch of items p is outdated: this cell has already staged a batch for the same
// session that the source cell read later.
func (c Cells) HasLaterPiece(p *wire.ItemPiece) bool {
	s := c.stagedItems(p.GetSession())
	return cmp.Or(cmp.Compare(s.copy, p.GetCopy()), cmp.Compare(s.position, p.GetPosition())) > 0
}

// StagePiece stores a batch of items for a session that is about to arrive from another cell, and deletes the items and
// collections that the source no longer has. IsValidPiece must be true for p, and HasLaterPiece false.
func (tx *Tx) StagePiece(p *wire.ItemPiece) {
	s := tx.Cells().stagedItems(p.GetSession())
	former := s.collections
	s.collections = make([]stagedCollection, len(p.GetSpaces()))
	for i, number := range p.GetSpaces() {
		s.collections[i].source = number
	}
	for _, l := range former {
		if i := slices.Index(p.GetSpaces(), l.source); i >= 0 && s.copy == p.GetCopy() {
			s.collections[i] = l
		} else {
			l.items.Drop(tx)
		}
	}
	find := func(key table.Key) (*table.Space, table.Key) {
		number, rest := key.CutUint()
		return &s.collections[slices.Index(p.GetSpaces(), number)].items, rest
	}
	for _, row := range p.GetRows() {
		space, key := find(row.GetKey())
		space.Stage(tx, table.Row{Key: key, Value: row.GetValue()})
	}
	for _, removed := range p.GetRemoved() {
		space, key := find(removed)
		if key[0] == ItemPayersID {
			itemPayers.In(space).Delete(tx, &itemPayer{key: string(key[1:])})
		} else {
			items.In(space).Delete(tx, &entry{key: string(key[1:])})
		}
	}
	s.copy, s.position = p.GetCopy(), p.GetPosition()
	stagedCopies.Put(tx, s)
}
