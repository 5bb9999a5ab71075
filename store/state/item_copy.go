package state

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// The source's side of the copy of a session's items to the target of a handoff; see "Large sessions" in
// internal/leader/cells/DESIGN.md. In a copy, the key of an item is the number of its space, and then the key of its row.

const (
	// ChangedBytesMax is the size of the changes not yet copied beyond which a session's Writes of items wait.
	ChangedBytesMax = 1 << 20
	// CopyPatienceUS is how long they wait, in the time of entries. A copy that makes no progress for so long is dropped.
	CopyPatienceUS = 3_000_000
)

// ItemCopy is the progress of the copy of one session's items. It ends with the session or the handoff.
type ItemCopy struct {
	handoffKey
	Began uint64 // the position of the command that began it
	// ScannedAll is set once the target has each item that has not changed since the copy began.
	ScannedAll bool
	scannedTo  []byte
	changed    table.Space // of changedItems
	// waitsSinceUS is the time of the last piece, or of the last Write that added a change, if that is later.
	waitsSinceUS uint64
}

// changedItem records that the target may lack the last change of an item.
type changedItem struct {
	key      string
	position uint64
	bytes    int // of its new value
}

var (
	itemCopies = table.Declare(&table.Table[ItemCopy]{
		ID: 103, Name: "copies of items", Suspended: true,
		Key: func(k table.Key, p *ItemCopy) table.Key { return p.key(k) },
		Code: func(p *ItemCopy, c *table.Coder) {
			p.handoffKey.code(c)
			c.Uint(&p.Began)
			c.Bool(&p.ScannedAll)
			c.Bytes(&p.scannedTo)
			c.Uint(&p.waitsSinceUS)
			p.changed.Code(c, p.id)
		},
		Spaces: func(p *ItemCopy) []*table.Space { return []*table.Space{&p.changed} },
	})
	changedItems = table.Declare(&table.Table[changedItem]{
		ID: 104, Name: "changed items", InSpace: true,
		Key: func(k table.Key, v *changedItem) table.Key { return k.Tail(v.key) },
		Code: func(v *changedItem, c *table.Coder) {
			if key, ok := c.Decoding(); ok {
				v.key = string(key)
			}
			c.Uint(&v.position)
			table.Number(c, &v.bytes)
		},
		Charge: func(v *changedItem) int { return EntryBytes(v.key, nil) + v.bytes }, // no budget counts it
	})
)

// ItemCopy returns the copy of a session's items, or nil.
func (c Cells) ItemCopy(session string) *ItemCopy {
	if h := c.Own().GetOutgoing(); h == nil || !h.Contains(wire.SlotOf(session)) {
		return nil
	}
	h := c.departing(session)
	return itemCopies.Get(c.r, h.key(table.NewKey()))
}

// ChangedBytes returns the size of the changes that the target may lack.
func (p *ItemCopy) ChangedBytes() int { return p.changed.Bytes() }

// WaitsForCopy reports whether a session must change no item at present, because it has outrun the copy of its items.
func (r *Reader) WaitsForCopy(session string) bool {
	p := r.Cells().ItemCopy(session)
	return p != nil && p.ChangedBytes() > ChangedBytesMax && r.EntryTimeUS() < p.waitsSinceUS+CopyPatienceUS
}

// BeginItemCopy begins a copy for a session that has none.
func (tx *Tx) BeginItemCopy(session string) {
	itemCopies.Put(tx, &ItemCopy{handoffKey: tx.Cells().departing(session), Began: tx.Position()})
}

// dropItemCopy ends a copy. p may be nil.
func (tx *Tx) dropItemCopy(p *ItemCopy) {
	if p != nil {
		itemCopies.Delete(tx, p)
		p.changed.Drop(tx)
	}
}

// DropStalledCopy ends the copy of a session's items if its changes exceed their bound. Call it before a Write changes
// items: WaitsForCopy is then false, so the copy has made no progress for long.
func (tx *Tx) DropStalledCopy(session string) {
	if p := tx.Cells().ItemCopy(session); p != nil && p.ChangedBytes() > ChangedBytesMax {
		tx.dropItemCopy(p)
	}
}

// noteChangedItems records changes of the items in a space, if the session has a copy.
func (tx *Tx) noteChangedItems(session string, in *table.Space, changes []*wire.ItemChange) {
	p := tx.Cells().ItemCopy(session)
	if p == nil {
		return
	}
	for _, c := range changes {
		key := append(table.NewKey().Uint(in.Number()), ItemsID).Tail(c.GetKey())
		changedItems.In(&p.changed).Put(tx, &changedItem{string(key), tx.Position(), len(c.GetValue())})
	}
	p.waitsSinceUS = tx.EntryTimeUS()
	itemCopies.Put(tx, p)
}

// SettlePiece records that the target has a piece of the copy p. A repeat does no harm.
func (tx *Tx) SettlePiece(p *ItemCopy, c *wire.CopyItems) {
	var sent []*changedItem
	for v := range changedItems.In(&p.changed).All(tx) {
		if v.key > string(c.GetChangedTo()) {
			break
		}
		if v.position <= c.GetPosition() {
			sent = append(sent, v)
		}
	}
	for _, v := range sent {
		changedItems.In(&p.changed).Delete(tx, v)
	}
	if bytes.Compare(c.GetScannedTo(), p.scannedTo) > 0 {
		p.scannedTo = c.GetScannedTo()
	}
	p.ScannedAll, p.waitsSinceUS = p.ScannedAll || c.GetScannedAll(), tx.EntryTimeUS()
	itemCopies.Put(tx, p)
}

// Piece is a piece of a copy, with the command that settles it once the target has it.
type Piece struct {
	*wire.ItemPiece
	Settle *wire.CopyItems
	Bytes  int // the charge of its items

	spaces []*table.Space // by number
}

func (c Cells) newPiece(s *Session, p *ItemCopy) *Piece {
	piece := &Piece{
		ItemPiece: &wire.ItemPiece{Session: s.ID, Copy: p.Began, Position: c.r.Position()},
		Settle:    &wire.CopyItems{Handoff: c.Own().GetOutgoing(), Session: s.ID, Copy: p.Began, Position: c.r.Position()},
	}
	for i := range s.collections {
		if space := &s.collections[i].items; space.Number() != 0 {
			piece.spaces = append(piece.spaces, space)
		}
	}
	slices.SortFunc(piece.spaces, func(a, b *table.Space) int { return cmp.Compare(a.Number(), b.Number()) })
	for _, space := range piece.spaces {
		piece.Spaces = append(piece.Spaces, space.Number())
	}
	return piece
}

func (p *Piece) add(key, value []byte) {
	p.Rows, p.Bytes = append(p.Rows, &wire.Row{Key: key, Value: value}), p.Bytes+len(key)+len(value)+wire.EntryOverheadBytes
}

// NextItems returns a piece with about maxBytes of the items that the copy p of s has not reached yet.
func (c Cells) NextItems(s *Session, p *ItemCopy, maxBytes int) *Piece {
	piece := c.newPiece(s, p)
	reached, after := table.Key(p.scannedTo).CutUint()
	for _, space := range piece.spaces {
		if space.Number() < reached {
			continue
		}
		if space.Number() > reached {
			after = nil
		}
		for row := range space.RowsAfter(c.r, after) {
			if piece.Bytes >= maxBytes {
				return piece
			}
			piece.Settle.ScannedTo = append(table.NewKey().Uint(space.Number()), row.Key...)
			piece.add(piece.Settle.ScannedTo, row.Value)
		}
	}
	piece.Settle.ScannedAll = true
	return piece
}

// NextChanges is like NextItems for the first items that have changed.
func (c Cells) NextChanges(s *Session, p *ItemCopy, maxBytes int) *Piece {
	piece, _ := c.changesAfter(s, p, nil, maxBytes)
	return piece
}

func (c Cells) changesAfter(s *Session, p *ItemCopy, after table.Key, maxBytes int) (piece *Piece, more bool) {
	piece = c.newPiece(s, p)
	for v := range changedItems.In(&p.changed).Scan(c.r, table.Range{From: after.Next()}) {
		if piece.Bytes >= maxBytes {
			return piece, true
		}
		key := table.Key(v.key)
		piece.Settle.ChangedTo = key
		number, rowKey := key.CutUint()
		i := slices.Index(piece.Spaces, number)
		if i < 0 { // its collection was cleared
			piece.Bytes += EntryBytes(v.key, nil)
		} else if value, ok := piece.spaces[i].Value(c.r, rowKey); ok {
			piece.add(key, value)
		} else {
			piece.Removed, piece.Bytes = append(piece.Removed, key), piece.Bytes+EntryBytes(v.key, nil)
		}
	}
	return piece, false
}

// lastChanges is changesAfter for an exported session, whose items change no more. No other piece is later.
func (c Cells) lastChanges(s *Session, p *ItemCopy, after table.Key, maxBytes int) (piece *Piece, more bool) {
	piece, more = c.changesAfter(s, p, after, maxBytes)
	piece.Position = math.MaxUint64
	return piece, more
}
