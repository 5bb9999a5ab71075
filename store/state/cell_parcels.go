package state

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// This file has the tables of a handoff, which moves a range of slots with their sessions to another cell. The source
// exports each session as a parcel, and keeps it until the handoff ends. The target stages the session's rows as they
// arrive in pages, and then imports the parcel.
//
// The key of each row begins with the number of its handoff: CellRow.Departures in the source, and CellRow.Arrivals in
// the target. The end of a handoff increments that number, which makes all its rows obsolete ("void") at once. They are
// then deleted in batches.

// voidRowsMax is the most rows of ended handoffs between cells that one log entry deletes from one table (S6).
const voidRowsMax = 1024

// handoffKey is the key of a row about one session in a handoff between cells. number counts this cell's outgoing or
// incoming handoffs, and id is the session's id.
type handoffKey struct {
	number uint64
	id     string
}

func (h *handoffKey) key(k table.Key) table.Key { return k.Uint(h.number).Text(h.id) }

// code fills h from the row's key when c is decoding, and returns the rest of that key. When c is encoding, it does
// nothing, because the fields are stored only in the key.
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

// exportedSession is a session that has been exported to another cell. The source keeps it, with all its rows, until
// the handoff ends, because the target may still need to read them.
type exportedSession struct {
	handoffKey
	header Session // the decoded form of parcel.Header
	parcel *wire.Parcel
}

// stagedSpace collects the rows of one table.Space of a session that is arriving from another cell. The rows come in
// pages, before the session itself is imported.
type stagedSpace struct {
	handoffKey
	index uint64 // which of Session.Spaces this is
	hash  uint64 // the hash that the space has once all its rows have arrived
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
		Indexes: []*table.Index[exportedSession]{exportedByIdentity, exportedByUser},
		Sums:    []*table.Sum[exportedSession]{exportedCount},
	})
	exportedCount = &table.Sum[exportedSession]{
		ID:   84,
		Term: func(k table.Key, e *exportedSession) (table.Key, table.Counts) { return e.count(k) },
	}

	// imported holds the ids of the sessions that have arrived from another cell in the current handoff, so that none
	// is imported twice.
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
	})
)

// HeaderOf decodes the main row of the exported session p. The spaces in the result refer to rows in the cell that has
// exported the session.
func HeaderOf(p *wire.Parcel) (*Session, error) {
	return Sessions.Decode(SessionKey(table.NewKey(), p.GetSession()), p.GetHeader())
}

// sweepVoidRows deletes a bounded number of the rows that ended handoffs between cells have left behind. It runs at the
// end of each log entry.
func (tx *Tx) sweepVoidRows() {
	if !tx.hasVoidRows {
		return
	}
	departures, arrivals := tx.cell.GetDepartures(), tx.cell.GetArrivals()
	tx.hasVoidRows = sweepVoid(tx, exported, func(e *exportedSession) bool { return e.number < departures })
	tx.hasVoidRows = sweepVoid(tx, exportedTags, func(e *exportedTag) bool { return e.number < departures }) || tx.hasVoidRows
	tx.hasVoidRows = sweepVoid(tx, imported, func(h *handoffKey) bool { return h.number < arrivals }) || tx.hasVoidRows
	tx.hasVoidRows = sweepVoid(tx, staged, func(s *stagedSpace) bool { return s.number < arrivals }) || tx.hasVoidRows
	tx.hasVoidRows = sweepVoid(tx, itemCopies, func(p *ItemCopy) bool { return p.number < departures }) || tx.hasVoidRows
	tx.hasVoidRows = sweepVoid(tx, stagedCopies, func(s *stagedItems) bool { return s.number < arrivals }) || tx.hasVoidRows
}

// HasVoidRows reports whether sessions or items that an ended handoff between cells has left behind still wait to be
// deleted.
func (r *Reader) HasVoidRows() bool {
	departures, arrivals := r.cell.GetDepartures(), r.cell.GetArrivals()
	return hasRowBelow(r, exported, departures) || hasRowBelow(r, exportedTags, departures) || hasRowBelow(r, itemCopies, departures) ||
		hasRowBelow(r, staged, arrivals) || hasRowBelow(r, stagedCopies, arrivals)
}

// hasRowBelow reports whether t has a row of a handoff whose number is lower than the given one, which is a handoff
// that has ended. The table's keys must begin with that number.
func hasRowBelow[V any](r *Reader, t *table.Table[V], number uint64) bool {
	for v := range t.All(r) {
		first, _ := t.Key(table.NewKey(), v).CutUint()
		return first < number
	}
	return false
}

// sweepVoid deletes rows from the start of a table, together with their spaces, as long as isVoid returns true, up to
// voidRowsMax rows. It reports whether more such rows may remain.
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

// Exported returns how many sessions this cell has exported in its current handoff to another cell.
func (c Cells) Exported() int {
	return int(exportedCount.Get(c.r, table.NewKey().Uint(c.Row().GetDepartures()))[0])
}

// Imported returns how many sessions this cell has imported in the current handoff from another cell.
func (c Cells) Imported() int {
	return int(importedCount.Get(c.r, table.NewKey().Uint(c.Row().GetArrivals()))[0])
}

// HasExported reports whether this cell has exported the session in its current handoff to another cell.
func (c Cells) HasExported(session string) bool {
	h := c.departing(session)
	return exported.Has(c.r, h.key(table.NewKey()))
}

// HasImported reports whether this cell has imported the session in the current handoff from another cell.
func (c Cells) HasImported(session string) bool {
	h := c.arriving(session)
	return imported.Has(c.r, h.key(table.NewKey()))
}

// ExportedAfter returns, in order, up to limit ids of the sessions that this cell has exported in its current handoff
// to another cell. It returns only ids that are greater than after.
func (c Cells) ExportedAfter(after string, limit int) (ids []string) {
	for e := range exported.Scan(c.r, table.Range{Prefix: table.NewKey().Uint(c.Row().GetDepartures()), From: table.NewKey().Text(after).Next()}) {
		if ids = append(ids, e.id); len(ids) >= limit {
			break
		}
	}
	return ids
}

// NewParcel begins the message in which a session is exported to another cell. It fills in the session's waiting and
// unsent messages, its revocations, and this cell's times. The fields Header and Target are left empty.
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

// headerToExport returns a copy of s for the export to another cell. The copy's ExpiresUS is corrected for this cell's
// jumps of log time (see ExpiryOf), because the other cell does not know these jumps.
func (r *Reader) headerToExport(s *Session) Session {
	header := *s
	header.ExpiresUS = r.ExpiryOf(s)
	return header
}

// Export takes a session out of service because it moves to another cell, and keeps it with all its rows in the table
// of exported sessions. p is the result of NewParcel for the session. The caller must then remove the session's
// messages, of which p has copies.
func (tx *Tx) Export(s *Session, p *wire.Parcel) {
	tx.correctWaits(s) // the other cell does not know this cell's jumps
	header := tx.headerToExport(s)
	for _, row := range tx.exportedTagsOf(s) {
		exportedTags.Put(tx, row)
	}
	tx.takeSession(s)
	exported.Put(tx, &exportedSession{tx.Cells().departing(s.ID), header, p})
}

// TakeBack undoes the export of a session to another cell, during a recovery. It returns the session's main row, with
// its times converted to the present, and the parcel with its messages and revocations. The caller must add them to the
// state again.
func (tx *Tx) TakeBack(session string) (*Session, *wire.Parcel) {
	e := exported.Delete(tx, &exportedSession{handoffKey: tx.Cells().departing(session)})
	for _, row := range tx.exportedTagsOf(&e.header) {
		exportedTags.Delete(tx, row)
	}
	tx.rebase(&e.header, tx.ShiftFrom(e.parcel.GetTimeUs(), e.parcel.GetEntryTimeUs()))
	return &e.header, e.parcel
}

// ShiftFrom returns the conversion from another cell's times to this cell's. The arguments are the other cell's TimeUS
// and EntryTimeUS at the export. That moment is mapped to the present, so each deadline keeps the time that it had left
// (C6).
func (r *Reader) ShiftFrom(timeUS, entryTimeUS uint64) table.Shift {
	return table.Shift{From: table.Times{table.LogTime: timeUS, table.EntryTime: entryTimeUS}, To: r.Times(), Position: r.Position()}
}

// Stage stores one page of rows of a session that is arriving from another cell. The rows are kept until Import takes
// them over, or the handoff ends. They must have passed table.Row.Check.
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

// Import prepares a session that arrives from another cell. s is the result of HeaderOf(p). Import attaches to s the
// rows that were staged for it, converts its times to this cell's, and records that the session has arrived. The caller
// must then add the session.
//
// Import returns false, and changes nothing, if staged rows are missing or wrong: for each space of s, they must have
// the hash and the size that s records (D8).
func (tx *Tx) Import(s *Session, p *wire.Parcel) bool {
	key, spaces, copied := tx.Cells().arriving(s.ID), s.Spaces(), tx.Cells().stagedItems(s.ID)
	// Find the staged rows for each space: in its pages, or else in a collection that an ItemCopy has sent ahead.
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
	// All spaces are complete. Give their rows to the session, and drop the staged rows that it does not need.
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

// Parcel returns the message in which a session was exported to another cell, or nil if it was not exported.
//
// A recovering cell may have to complete a handoff whose exports it has lost. So while Unreconciled is true, Parcel
// builds such a message for any session of this cell, and omits the session's messages that exceed wire.ParcelBytesMax.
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
	spare := wire.ParcelBytesMax - proto.Size(&wire.Parcel{Header: p.Header, Revocations: p.Revocations})
	overflows := func(m *wire.Message) bool {
		spare -= MessageCharge(m)
		return spare < 0
	}
	p.Inbox, p.Outgoing = slices.DeleteFunc(p.Inbox, overflows), slices.DeleteFunc(p.Outgoing, overflows)
	return p
}
