package state

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// See internal/leader/cells/DESIGN.md for the protocol between cells, and for the invariants C1 to C12.

// cellTable holds this cell's own state. It is empty until the cluster has had a second cell.
var cellTable = table.Declare(&table.Table[wire.CellRow]{
	ID: 81, Name: "cell", Key: singleton[wire.CellRow], Code: table.Message[wire.CellRow],
	Valid: func(c *wire.CellRow) bool { return c.GetRecord() != nil && IsValidRecord(c.GetRecord()) },
})

// SetCellRow gives a cell its first row.
func (tx *Tx) SetCellRow(row *wire.CellRow) {
	tx.cell = row
	cellTable.Put(tx, row)
}

// UpdateCellRow replaces the cell's row by a changed copy. If that ends a handoff, the handoff's rows become void.
func (tx *Tx) UpdateCellRow(change func(*wire.CellRow)) {
	old, next := tx.cell.GetRecord(), proto.CloneOf(tx.cell)
	change(next)
	if h := old.GetOutgoing(); h != nil && !proto.Equal(h, next.Record.Outgoing) {
		next.Departures, tx.hasVoidRows = next.Departures+1, true
	}
	if h := old.GetIncoming(); h != nil && !proto.Equal(h, next.Record.Incoming) {
		next.Arrivals, next.ReservedBytes, tx.hasVoidRows = next.Arrivals+1, 0, true
	}
	tx.SetCellRow(next)
}

// PublishRecord changes this cell's record, and raises its version. change is nil if only derived fields have changed.
func (tx *Tx) PublishRecord(change func(*wire.CellRecord)) {
	if tx.cell == nil {
		return
	}
	tx.UpdateCellRow(func(row *wire.CellRow) {
		row.Record.Version++
		if change != nil {
			change(row.Record)
		}
		if row.Record.Id == wire.FirstCell {
			row.Record.UnixOffsetUs = tx.UnixOffsetUS()
		}
	})
	if change != nil {
		tx.RebuildClaims()
	}
	tx.EmitCopied(Event{Kind: EventCells})
}

// RaiseOpenClock sets the open clock to us, if that is later.
func (tx *Tx) RaiseOpenClock(us uint64) {
	if us > tx.Cells().OpenClockUS() {
		tx.UpdateCellRow(func(row *wire.CellRow) { row.ClockOffsetUs = us - tx.TimeUS() })
	}
}

// Cells reads the state of cells. It is valid as long as its Reader is.
type Cells struct{ r *Reader }

// Cells returns the reader of the state of cells.
func (r *Reader) Cells() Cells { return Cells{r} }

// Enabled reports whether the cluster has ever had a second cell. Until then the other methods describe a first cell
// that is the home of all slots, and has no record.
func (c Cells) Enabled() bool { return c.r.cell != nil }

// ID returns this cell's id.
func (c Cells) ID() uint32 { return c.Own().GetId() }

// Row returns this cell's own state, or nil.
func (c Cells) Row() *wire.CellRow { return c.r.cell }

// Own returns the stored fields of this cell's record, or nil.
func (c Cells) Own() *wire.CellRecord { return c.r.cell.GetRecord() }

// stored returns Own or the roster's copy.
func (c Cells) stored(id uint32) *wire.CellRecord {
	if id == c.ID() {
		return c.Own()
	}
	return c.Copy(id)
}

// List returns the list of all cells as this cell knows it, or nil.
func (c Cells) List() *wire.CellList { return c.stored(wire.FirstCell).GetCells() }

// OpenClockUS returns the time against which deadlines of Opens are checked (C7).
func (c Cells) OpenClockUS() uint64 { return SaturatingAdd(c.r.TimeUS(), c.OpenClockOffsetUS()) }

// OpenClockOffsetUS returns the open clock minus log time.
func (c Cells) OpenClockOffsetUS() uint64 { return c.r.cell.GetClockOffsetUs() }

// Record returns the record of this cell, or the roster's copy of another cell's. It returns nil for an unknown cell.
func (c Cells) Record(id uint32) *wire.CellRecord {
	if id != c.ID() || !c.Enabled() {
		return c.Copy(id)
	}
	r := proto.CloneOf(c.Own())
	r.FeatureLevel = c.r.FeatureLevel()
	if c.Recovering() {
		r.Version = 0 // no roster copies it
	}
	for w := range Workers.All(c.r) {
		r.Workers = append(r.Workers, &wire.WorkerRow{
			Id: w.Id, Name: w.Name, Incarnation: w.Incarnation, Endpoint: w.Endpoint, Zone: w.Zone, Capacity: w.Capacity,
			State: w.State, Version: w.Version, StateVersion: w.StateVersion, Apps: w.Apps,
		})
	}
	for _, other := range c.Others() {
		if c.hasReleased(other) {
			r.Released = append(r.Released, other.GetId())
		}
	}
	if id == wire.FirstCell {
		r.Settings = c.r.Settings()
	}
	if r.Retired {
		r.Epochs = c.r.Epochs()
	}
	return r
}

// Settings returns the values that the first cell's record carries to all cells.
func (r *Reader) Settings() *wire.Settings {
	keyQuotas, _ := r.KeyQuotas()
	for _, q := range keyQuotas {
		q.Next = 0 // each cell counts its own keys
	}
	c := r.cluster
	return &wire.Settings{
		Keys: c.Keys, ApiTokens: r.APITokens(), ByteBudget: c.ByteBudget, DiskBudget: c.DiskBudget, LeaseUs: c.LeaseUs,
		IdentityQuota: c.IdentityQuota, AddressQuota: c.AddressQuota, KeyQuotas: keyQuotas, RevocationsSum: r.revocationsSum(),
		ItemBytesMax: c.ItemBytesMax, EraseWithinUs: c.EraseWithinUs, Trust: r.Trust(), BackupPolicy: r.BackupPolicy(),
	}
}

// Versions returns the versions of this cell's record and of the roster's records, sorted by cell. It omits this cell's
// while that is recovering.
func (c Cells) Versions() (list []*wire.CellVersion) {
	if !c.Enabled() {
		return nil
	}
	for _, r := range append(c.Others(), c.Own()) {
		if r.GetId() != c.ID() || !c.Recovering() {
			list = append(list, &wire.CellVersion{Cell: r.GetId(), Version: r.GetVersion()})
		}
	}
	slices.SortFunc(list, func(a, b *wire.CellVersion) int { return cmp.Compare(a.Cell, b.Cell) })
	return list
}

// CellOf returns this cell if it has the session or may say that the session does not exist. Otherwise it returns the
// cell to try next, with here false. That may be this cell while the roster is incomplete.
func (c Cells) CellOf(session string) (cell uint32, here bool) {
	if c.Enabled() && !c.r.HasSession(session) {
		if cell, elsewhere := c.OtherCellOf(session); elsewhere {
			return cell, false
		}
	}
	return c.ID(), true
}

// OtherCellOf is for a session that this cell does not have. It reports whether only another cell can answer for the
// session, and returns the cell to try next (C1).
func (c Cells) OtherCellOf(session string) (cell uint32, elsewhere bool) {
	if !c.Enabled() {
		return 0, false
	}
	if c.Own().GetIncoming().Contains(wire.SlotOf(session)) && c.HasImported(session) && !c.Recovering() {
		return 0, false // it has ended here, and no cell can open it before the handoff ends
	}
	return c.OtherHomeOf(session)
}

// OtherHomeOf is OtherCellOf for an Open.
func (c Cells) OtherHomeOf(session string) (cell uint32, elsewhere bool) {
	slot := wire.SlotOf(session)
	if c.Recovering() {
		return c.HomeOf(slot), true
	}
	if out := c.Own().GetOutgoing(); out.Contains(slot) {
		return out.GetTarget(), c.HasExported(session) || c.Row().GetCeded() != nil
	}
	if in := c.Own().GetIncoming(); in.Contains(slot) {
		return in.GetSource(), true
	}
	newest := c.ClaimOn(slot)
	return newest.Cell, !newest.Known || newest.Cell != c.ID()
}

// CheckHome returns OK if this cell may open a session, or change its records, although it may not have the session.
func (c Cells) CheckHome(session string) wire.Code {
	if !c.Enabled() || c.r.HasSession(session) {
		return wire.Code_OK
	}
	if _, elsewhere := c.OtherHomeOf(session); elsewhere {
		return wire.Code_OTHER_CELL
	}
	return wire.Code_OK
}

// HasSlots reports whether a cell has slots, or expects some.
func (c Cells) HasSlots(cell uint32) bool {
	r := c.stored(cell)
	return len(r.GetSlots()) > 0 || r.GetIncoming() != nil
}

// SessionsIn counts the sessions in the slots of a handoff.
func (c Cells) SessionsIn(h *wire.Handoff) (n int) {
	for key, counts := range sessionsInSlot.Scan(c.r, table.Range{From: table.NewKey().Uint(uint64(h.GetFirst()))}) {
		if slot, _ := key.CutUint(); !h.Contains(uint32(slot)) {
			break
		}
		n += int(counts[0])
	}
	return n
}

// IsEmpty reports whether this cell has no slot, no handoff and no outgoing message, so that it may retire.
func (c Cells) IsEmpty() bool {
	return c.Enabled() && !c.HasSlots(c.ID()) && c.OutgoingMessages() == 0
}

// hasReleased reports whether another cell is retired, and this cell needs no response from it any more.
func (c Cells) hasReleased(other *wire.CellRecord) bool {
	outgoing := c.Own().GetOutgoing()
	return other.GetRetired() && len(c.Link(other.GetId()).GetBatch()) == 0 && (outgoing == nil || outgoing.GetTarget() != other.GetId())
}

// CanRemove reports whether a cell is retired, and released by all cells that may have sent it anything.
func (c Cells) CanRemove(id uint32) bool {
	return c.hasReleased(c.Copy(id)) && !slices.ContainsFunc(c.List().GetMembers(), func(m *wire.CellMember) bool {
		r := c.Copy(m.GetId())
		return m.GetId() != c.ID() && m.GetState() != wire.CellState_CELL_STATE_NEW && !r.GetRetired() &&
			!slices.Contains(r.GetReleased(), id)
	})
}
