package state

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// A session is unavailable while it moves to another cell. So the items of its lists and maps are copied ahead, in
// pieces, while the session still serves. This file is the source cell's side: it scans the items once, and marks those
// that change meanwhile, to send them again. See "Large sessions" in cells/DESIGN.md.
//
// Within a copy, an item's key is the number of its table.Space followed by the key of its row.

const (
	// ChangedBytesMax bounds how far a session may outrun the copy of its items to another cell. While more bytes of
	// changes than this are unsent, Writes that change items must wait.
	ChangedBytesMax = 1 << 20
	// CopyPatienceUS is the longest time that Writes wait for a copy of items that makes no progress, in microseconds
	// of EntryTimeUS. After that the copy is abandoned, and the Writes go on.
	CopyPatienceUS = 3_000_000
)

// ItemCopy tracks the copy of one session's items to another cell, which runs while the session still serves, before
// the session itself moves. The row is removed when the session ends, or when the handoff to that cell does.
type ItemCopy struct {
	handoffKey
	Began uint64 // the log position of the command that began the copy; it identifies the copy
	// ScannedAll is set once the scan has sent all items to the target cell. Only the items that have changed since the
	// copy began may still be missing there.
	ScannedAll bool
	scannedTo  []byte
	changed    table.Space // holds a changedItem for each item that must be sent again
	// waitsSinceUS is the EntryTimeUS from which CopyPatienceUS runs: when the target last confirmed a piece, or when a
	// Write last changed an item, whichever is later.
	waitsSinceUS uint64
}

// changedItem marks an item that has changed while its session's items were being copied to another cell, and so must
// be sent again. position is the log position of its last change.
type changedItem struct {
	key      string
	position uint64
	bytes    int // the size of the item's new value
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
		Charge: func(v *changedItem) int { return EntryBytes(v.key, nil) + v.bytes }, // only for ItemCopy.ChangedBytes
	})
)

// ItemCopy returns the progress of copying a session's items to another cell, or nil if no such copy is running.
func (c Cells) ItemCopy(session string) *ItemCopy {
	if h := c.Own().GetOutgoing(); h == nil || !h.Contains(wire.SlotOf(session)) {
		return nil
	}
	h := c.departing(session)
	return itemCopies.Get(c.r, h.key(table.NewKey()))
}

// ChangedBytes returns the size of the items that have changed during the copy, and that the target cell has not yet
// confirmed.
func (p *ItemCopy) ChangedBytes() int { return p.changed.Bytes() }

// WaitsForCopy reports whether Writes that change the session's items must wait. That is so while its items are being
// copied to another cell and more than ChangedBytesMax of changes are unsent, for at most CopyPatienceUS without
// progress.
func (r *Reader) WaitsForCopy(session string) bool {
	p := r.Cells().ItemCopy(session)
	return p != nil && p.ChangedBytes() > ChangedBytesMax && r.EntryTimeUS() < p.waitsSinceUS+CopyPatienceUS
}

// BeginItemCopy begins to copy a session's items to the cell to which the session is about to move. No such copy may be
// running for the session.
func (tx *Tx) BeginItemCopy(session string) {
	itemCopies.Put(tx, &ItemCopy{handoffKey: tx.Cells().departing(session), Began: tx.Position()})
}

// dropItemCopy abandons or ends the copy of a session's items to another cell, and deletes its progress. It does
// nothing if p is nil.
func (tx *Tx) dropItemCopy(p *ItemCopy) {
	if p != nil {
		itemCopies.Delete(tx, p)
		p.changed.Drop(tx)
	}
}

// DropStalledCopy abandons the copy of a session's items to another cell if more than ChangedBytesMax of changes are
// unsent. Call it before applying a Write that changes items. Such a Write is accepted only if WaitsForCopy is false,
// so a copy that is this far behind has stalled for CopyPatienceUS.
func (tx *Tx) DropStalledCopy(session string) {
	if p := tx.Cells().ItemCopy(session); p != nil && p.ChangedBytes() > ChangedBytesMax {
		tx.dropItemCopy(p)
	}
}

// noteChangedRows marks the rows of changed items in one table to be sent again, if the session's items are being copied to
// another cell. The given space is that of the collection to which the items belong.
func (tx *Tx) noteChangedRows(session string, in *table.Space, tableID byte, changes []*wire.ItemChange) {
	p := tx.Cells().ItemCopy(session)
	if p == nil {
		return
	}
	for _, c := range changes {
		key := append(table.NewKey().Uint(in.Number()), tableID).Tail(c.GetKey())
		changedItems.In(&p.changed).Put(tx, &changedItem{string(key), tx.Position(), len(c.GetValue())})
	}
	p.waitsSinceUS = tx.EntryTimeUS()
	itemCopies.Put(tx, p)
}

// SettlePiece advances the copy p of a session's items, after the target cell has confirmed one piece of it. c says
// which items the piece had. An item that has changed again since the piece was read stays marked for sending. Applying
// the same command twice does no harm.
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

// Piece is one batch of a session's items that is copied to another cell. Settle is the command that the source cell
// proposes once the target has the batch, to record the progress.
type Piece struct {
	*wire.ItemPiece
	Settle *wire.CopyItems
	Bytes  int // the size of the items, including their overhead

	spaces []*table.Space // the spaces of the session's collections, sorted by number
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

// NextItems reads the next batch for the copy p of a session's items to another cell: about maxBytes of the items that
// the scan has not reached yet.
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

// NextChanges reads a batch for the copy p of a session's items to another cell: about maxBytes of the items that have
// changed during the copy, with their current values, beginning at the lowest key.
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

// lastChanges reads about maxBytes of the changed items that remain to be copied when a session has been exported to
// another cell. It begins after the given key, and more reports whether further items follow. The items can no longer
// change, so the piece gets the highest possible position, and the target never refuses it as outdated.
func (c Cells) lastChanges(s *Session, p *ItemCopy, after table.Key, maxBytes int) (piece *Piece, more bool) {
	piece, more = c.changesAfter(s, p, after, maxBytes)
	piece.Position = math.MaxUint64
	return piece, more
}
