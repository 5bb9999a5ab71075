package state

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// The tables of handoffs. The key of each row begins with the number of its handoff: CellRow.Departures or
// CellRow.Arrivals. When the handoff ends that number rises, and the rows are void until a sweep has removed them.

// voidRowsMax bounds the void rows of one table that one entry removes (S6).
const voidRowsMax = 1024

// handoffKey names a session in a handoff.
type handoffKey struct {
	number uint64
	id     string
}

func (h *handoffKey) key(k table.Key) table.Key { return k.Uint(h.number).Text(h.id) }

// code fills h from the row's key, and returns the rest of that key.
func (h *handoffKey) code(c *table.Coder) table.Key {
	key, ok := c.Decoding()
	if ok {
		h.number, key = key.CutUint()
		h.id, key = key.CutText()
	}
	return key
}

func (h *handoffKey) count(k table.Key) (table.Key, table.Counts) {
	return k.Uint(h.number), table.Counts{1}
}

func (c Cells) departing(id string) handoffKey { return handoffKey{c.Row().GetDepartures(), id} }
func (c Cells) arriving(id string) handoffKey  { return handoffKey{c.Row().GetArrivals(), id} }

// exportedSession is a session that has left for another cell. It keeps its spaces, from which its pages are read.
type exportedSession struct {
	handoffKey
	header Session // as in parcel
	parcel *wire.Parcel
}

// stagedSpace holds the pages of one space of a session that has not arrived yet.
type stagedSpace struct {
	handoffKey
	index uint64 // in Session.Spaces
	hash  uint64 // of the complete space
	space table.Space
}

var (
	exported = table.Declare(&table.Table[exportedSession]{
		ID: 83, Name: "exported sessions", Suspended: true,
		Key: func(k table.Key, e *exportedSession) table.Key { return e.key(k) },
		Code: func(e *exportedSession, c *table.Coder) {
			if _, decoding := c.Decoding(); !decoding {
				e.parcel.Header = Sessions.Encode(&e.header)
				table.Message(e.parcel, c)
				return
			}
			e.handoffKey.code(c)
			e.parcel = &wire.Parcel{}
			table.Message(e.parcel, c)
			if header, err := HeaderOf(e.parcel); err == nil {
				e.header = *header
			} else {
				c.Fail()
			}
		},
		Charge:  func(e *exportedSession) int { return e.header.Bytes() },
		Spaces:  func(e *exportedSession) []*table.Space { return e.header.Spaces() },
		Indexes: []*table.Index[exportedSession]{exportedByIdentity},
		Sums:    []*table.Sum[exportedSession]{exportedCount, coldInExported},
	})
	exportedCount = &table.Sum[exportedSession]{
		ID:   84,
		Term: func(k table.Key, e *exportedSession) (table.Key, table.Counts) { return e.count(k) },
	}

	// imported holds the ids of the sessions that the incoming handoff has brought.
	imported = table.Declare(&table.Table[handoffKey]{
		ID: 85, Name: "imported sessions",
		Key:  func(k table.Key, h *handoffKey) table.Key { return h.key(k) },
		Code: func(h *handoffKey, c *table.Coder) { h.code(c) },
		Sums: []*table.Sum[handoffKey]{importedCount},
	})
	importedCount = &table.Sum[handoffKey]{ID: 86, Term: func(k table.Key, h *handoffKey) (table.Key, table.Counts) { return h.count(k) }}

	staged = table.Declare(&table.Table[stagedSpace]{
		ID: 87, Name: "staged spaces", Suspended: true,
		Key: func(k table.Key, s *stagedSpace) table.Key { return s.key(k).Uint(s.index).Uint(s.hash) },
		Code: func(s *stagedSpace, c *table.Coder) {
			if rest := s.handoffKey.code(c); rest != nil {
				s.index, rest = rest.CutUint()
				s.hash, _ = rest.CutUint()
			}
			s.space.Code(c, s.id)
		},
		Charge: func(s *stagedSpace) int { return s.space.Bytes() },
		Spaces: func(s *stagedSpace) []*table.Space { return []*table.Space{&s.space} },
		Sums:   []*table.Sum[stagedSpace]{coldInStaged},
	})
)

// HeaderOf decodes the header in a parcel. Its spaces are those of the cell that has exported it.
func HeaderOf(p *wire.Parcel) (*Session, error) {
	return Sessions.Decode(SessionKey(table.NewKey(), p.GetSession()), p.GetHeader())
}

// sweepVoidRows ends an entry.
func (tx *Tx) sweepVoidRows() {
	if !tx.hasVoidRows {
		return
	}
	departures, arrivals := tx.cell.GetDepartures(), tx.cell.GetArrivals()
	tx.hasVoidRows = sweepVoid(tx, exported, func(e *exportedSession) bool { return e.number < departures })
	tx.hasVoidRows = sweepVoid(tx, imported, func(h *handoffKey) bool { return h.number < arrivals }) || tx.hasVoidRows
	tx.hasVoidRows = sweepVoid(tx, staged, func(s *stagedSpace) bool { return s.number < arrivals }) || tx.hasVoidRows
	tx.hasVoidRows = sweepVoid(tx, itemCopies, func(p *ItemCopy) bool { return p.number < departures }) || tx.hasVoidRows
	tx.hasVoidRows = sweepVoid(tx, stagedCopies, func(s *stagedItems) bool { return s.number < arrivals }) || tx.hasVoidRows
}

// HasVoidRows reports whether the sessions and items of an ended handoff have not all been removed yet.
func (r *Reader) HasVoidRows() bool {
	departures, arrivals := r.cell.GetDepartures(), r.cell.GetArrivals()
	return hasRowBelow(r, exported, departures) || hasRowBelow(r, itemCopies, departures) ||
		hasRowBelow(r, staged, arrivals) || hasRowBelow(r, stagedCopies, arrivals)
}

// hasRowBelow reports whether a table of handoffs has a row of a handoff with a lower number.
func hasRowBelow[V any](r *Reader, t *table.Table[V], number uint64) bool {
	for v := range t.All(r) {
		first, _ := t.Key(table.NewKey(), v).CutUint()
		return first < number
	}
	return false
}

// sweepVoid removes the first rows of a table with their spaces, as far as they are void. It reports whether more may remain.
func sweepVoid[V any](tx *Tx, t *table.Table[V], isVoid func(*V) bool) (more bool) {
	var void []*V
	for v := range t.All(tx) {
		if !isVoid(v) || len(void) == voidRowsMax {
			break
		}
		void = append(void, v)
	}
	for _, v := range void {
		t.Delete(tx, v)
		if t.Spaces != nil {
			for _, space := range t.Spaces(v) {
				space.Drop(tx)
			}
		}
	}
	return len(void) == voidRowsMax
}

// Exported returns the number of parcels.
func (c Cells) Exported() int {
	return int(exportedCount.Get(c.r, table.NewKey().Uint(c.Row().GetDepartures()))[0])
}

// Imported returns the number of sessions that the incoming handoff has brought.
func (c Cells) Imported() int {
	return int(importedCount.Get(c.r, table.NewKey().Uint(c.Row().GetArrivals()))[0])
}

// HasExported reports whether the cell keeps a parcel of the session.
func (c Cells) HasExported(session string) bool {
	h := c.departing(session)
	return exported.Has(c.r, h.key(table.NewKey()))
}

// HasImported reports whether the incoming handoff has brought the session.
func (c Cells) HasImported(session string) bool {
	h := c.arriving(session)
	return imported.Has(c.r, h.key(table.NewKey()))
}

// ExportedAfter returns up to limit ids of parcels that follow after, in order.
func (c Cells) ExportedAfter(after string, limit int) (ids []string) {
	for e := range exported.Scan(c.r, table.Range{Prefix: table.NewKey().Uint(c.Row().GetDepartures()), From: table.NewKey().Text(after).Next()}) {
		if ids = append(ids, e.id); len(ids) >= limit {
			break
		}
	}
	return ids
}

// NewParcel returns the parcel of a session, without header and target.
func (r *Reader) NewParcel(s *Session) *wire.Parcel {
	return &wire.Parcel{
		Session:     s.ID,
		Migration:   s.Migration,
		Inbox:       r.Inbox(s.ID, 0, -1),
		Outgoing:    r.Cells().SentBy(s.ID),
		Revocations: r.SessionRevocations(s.ID),
		TimeUs:      r.TimeUS(),
		EntryTimeUs: r.EntryTimeUS(),
		Epochs:      r.Epochs(),
	}
}

// headerToExport returns a copy of s whose TTL has the jumps of this cell's log time.
func (r *Reader) headerToExport(s *Session) Session {
	header := *s
	if !r.IsExpiryAnnounced(s) {
		header.ExpiresUS = r.ExpiryOf(s)
	}
	return header
}

// Export replaces a session by its parcel, which NewParcel has returned. The caller removes the session's messages afterwards.
func (tx *Tx) Export(s *Session, p *wire.Parcel) {
	header := tx.headerToExport(s)
	tx.takeSession(s)
	exported.Put(tx, &exportedSession{tx.Cells().departing(s.ID), header, p})
}

// TakeBack undoes the export of a session. It returns the parcel, and the header with this cell's present times.
func (tx *Tx) TakeBack(session string) (*Session, *wire.Parcel) {
	e := exported.Delete(tx, &exportedSession{handoffKey: tx.Cells().departing(session)})
	tx.rebase(&e.header, tx.ShiftFrom(e.parcel.GetTimeUs(), e.parcel.GetEntryTimeUs()))
	return &e.header, e.parcel
}

// ShiftFrom returns the conversion to this log's times, for a moment that had the given times in another log (C6).
func (r *Reader) ShiftFrom(timeUS, entryTimeUS uint64) table.Shift {
	return table.Shift{From: table.Times{table.LogTime: timeUS, table.EntryTime: entryTimeUS}, To: r.Times(), Position: r.Position()}
}

// Stage keeps the rows of a page until their parcel arrives, or the handoff ends. The rows have passed table.Row.Check.
func (tx *Tx) Stage(page *wire.ParcelPage) {
	s := &stagedSpace{handoffKey: tx.Cells().arriving(page.GetSession()), index: uint64(page.GetSpace()), hash: page.GetHash()}
	if old := staged.Get(tx, staged.Key(table.NewKey(), s)); old != nil {
		s = old
	}
	for _, row := range page.GetRows() {
		s.space.Stage(tx, table.Row{Key: row.GetKey(), Value: row.GetValue()})
	}
	staged.Put(tx, s)
}

// Import gives s, the header in p, its staged spaces and this cell's times, and records that the session has arrived.
// The caller adds the session. It reports false, and changes nothing, unless the pages or the pieces of each space have
// the hash that the header names (D8).
func (tx *Tx) Import(s *Session, p *wire.Parcel) bool {
	key, spaces, copied := tx.Cells().arriving(s.ID), s.Spaces(), tx.Cells().stagedItems(s.ID)
	paged, found, unused := make([]*stagedSpace, len(spaces)), make([]*table.Space, len(spaces)), copied.spaces()
	for i, want := range spaces {
		paged[i] = &stagedSpace{handoffKey: key, index: uint64(i), hash: want.Hash()}
		paged[i] = cmp.Or(staged.Get(tx, staged.Key(table.NewKey(), paged[i])), paged[i])
		if found[i] = &paged[i].space; found[i].HasSameRows(want) {
			continue
		}
		k := slices.IndexFunc(unused, want.HasSameRows)
		if k < 0 {
			return false
		}
		found[i], unused[k] = unused[k], found[i] // the incomplete pages are dropped instead
	}
	for i, space := range spaces {
		staged.Delete(tx, paged[i])
		space.TakeOver(found[i])
	}
	if copied.copy != 0 {
		stagedCopies.Delete(tx, copied)
	}
	for _, space := range unused {
		space.Drop(tx)
	}
	imported.Put(tx, &key)
	tx.rebase(s, tx.ShiftFrom(p.GetTimeUs(), p.GetEntryTimeUs()))
	return true
}

// Parcel returns the parcel of an exported session, or nil. In an unreconciled cell, every session counts as exported,
// without the messages that do not fit its parcel.
func (c Cells) Parcel(session string) *wire.Parcel {
	h := c.departing(session)
	if e := exported.Get(c.r, h.key(table.NewKey())); e != nil {
		return e.parcel
	}
	s := c.r.Header(session)
	if s == nil || !c.Unreconciled() {
		return nil
	}
	p, header := c.r.NewParcel(s), c.r.headerToExport(s)
	p.Header = Sessions.Encode(&header)
	room := wire.ParcelBytesMax - proto.Size(&wire.Parcel{Header: p.Header, Revocations: p.Revocations})
	overflows := func(m *wire.Message) bool {
		room -= MessageCharge(m)
		return room < 0
	}
	p.Inbox, p.Outgoing = slices.DeleteFunc(p.Inbox, overflows), slices.DeleteFunc(p.Outgoing, overflows)
	return p
}
