package state

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// See cells/DESIGN.md for the protocol between cells, and for the invariants C1 to C12.

// cellTable holds a single row with this cell's own state, such as its slots and its handoffs. It is empty until the
// cluster has had a second cell.
var cellTable = table.Declare(&table.Table[wire.CellRow]{
	ID: 81, Name: "cell", Key: singleton[wire.CellRow], Code: table.Message[wire.CellRow],
	Valid: func(c *wire.CellRow) bool { return c.GetRecord() != nil && IsValidRecord(c.GetRecord()) },
})

// SetCellRow stores the row with this cell's own state. Call it to create that row, and UpdateCellRow to change it.
func (tx *Tx) SetCellRow(row *wire.CellRow) {
	tx.cell = row
	cellTable.Put(tx, row)
}

// UpdateCellRow calls change with a copy of this cell's own state, and stores the copy. If the change ends a handoff of
// slots to or from another cell, the rows about that handoff become obsolete, and are deleted in batches as log entries
// commit.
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

// PublishRecord changes this cell's record, which is the part of its state that the other cells copy, and increments
// the record's version so that they do. Pass a nil change if only data has changed that Cells.Record adds from other
// tables, such as the workers. PublishRecord does nothing in a cluster that has never had a second cell.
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

// RaiseOpenClock advances the clock against which the deadlines of Opens are checked to the given time in microseconds,
// unless it is already later. See Cells.OpenClockUS.
func (tx *Tx) RaiseOpenClock(us uint64) {
	if us > tx.Cells().OpenClockUS() {
		tx.UpdateCellRow(func(row *wire.CellRow) { row.ClockOffsetUs = us - tx.TimeUS() })
	}
}

// Cells has the queries about the cells of the cluster, as this cell knows them. It is valid as long as its Reader is.
//
// A session's id hashes to a slot, and each slot belongs to one cell, its home. A handoff moves a range of slots with
// their sessions to another cell. Each cell publishes a record of its workers, slots and handoffs, and keeps copies of
// the other cells' records, which form its roster.
type Cells struct{ r *Reader }

// Cells returns the queries about the cells of the cluster.
func (r *Reader) Cells() Cells { return Cells{r} }

// Enabled reports whether the cluster has ever had a second cell. Until then no state about cells is stored, and the
// other methods answer as the first cell, to which all sessions belong.
func (c Cells) Enabled() bool { return c.r.cell != nil }

// ID returns this cell's id.
func (c Cells) ID() uint32 { return c.Own().GetId() }

// Row returns this cell's own state, or nil if the cluster has never had a second cell.
func (c Cells) Row() *wire.CellRow { return c.r.cell }

// Own returns the record that this cell publishes to the other cells, as it is stored: without the fields that Record
// adds from other tables. It returns nil if the cluster has never had a second cell.
func (c Cells) Own() *wire.CellRecord { return c.r.cell.GetRecord() }

// stored returns the stored record of a cell: this cell's own record, or its copy of another cell's. It returns nil for
// an unknown cell.
func (c Cells) stored(id uint32) *wire.CellRecord {
	if id == c.ID() {
		return c.Own()
	}
	return c.Copy(id)
}

// List returns the list of all cells as this cell knows it, or nil.
func (c Cells) List() *wire.CellList { return c.stored(wire.FirstCell).GetCells() }

// OpenClockUS returns the open clock, in microseconds: the time against which the deadlines of Open commands are
// checked. It is log time plus an offset. When sessions arrive from another cell, the clock is raised to that cell's,
// so that an Open whose deadline has passed there cannot succeed here (C7).
func (c Cells) OpenClockUS() uint64 { return SaturatingAdd(c.r.TimeUS(), c.OpenClockOffsetUS()) }

// OpenClockOffsetUS returns by how many microseconds OpenClockUS is ahead of log time.
func (c Cells) OpenClockOffsetUS() uint64 { return c.r.cell.GetClockOffsetUs() }

// Record returns what a cell publishes to the other cells: its slots, handoffs and workers. For this cell it builds the
// record from the current tables, and for another cell it returns the stored copy. It returns nil for an unknown cell.
func (c Cells) Record(id uint32) *wire.CellRecord {
	if id != c.ID() || !c.Enabled() {
		return c.Copy(id)
	}
	r := proto.CloneOf(c.Own())
	r.FeatureLevel = c.r.FeatureLevel()
	if c.Recovering() {
		r.Version = 0 // so that no other cell copies the record
	}
	for w := range Workers.All(c.r) {
		r.Workers = append(r.Workers, &wire.WorkerRow{
			Id: w.Id, Name: w.Name, Incarnation: w.Incarnation, Endpoint: w.Endpoint, Zone: w.Zone, Capacity: w.Capacity,
			State: w.State, Version: w.Version, StateVersion: w.StateVersion, Apps: w.Apps, Types: w.Types, Lags: w.Lags,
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

// Settings returns the settings of the whole cluster, such as budgets, quotas, keys and API tokens. They are changed
// only in the first cell, which publishes them for the other cells to copy.
func (r *Reader) Settings() *wire.Settings {
	keyQuotas, _ := r.KeyQuotas()
	for _, q := range keyQuotas {
		q.Next = 0 // each cell counts its own keys
	}
	c := r.cluster
	return &wire.Settings{
		Keys: c.Keys, ApiTokens: r.APITokens(), RedisBudget: c.RedisBudget, DiskBudget: c.DiskBudget, LeaseUs: c.LeaseUs,
		IdentityQuota: c.IdentityQuota, AddressQuota: c.AddressQuota, KeyQuotas: keyQuotas, RevocationsSum: r.revocationsSum(),
		ItemBytesMax: c.ItemBytesMax, EraseWithinUs: c.EraseWithinUs, Trust: r.Trust(), BackupPolicy: r.BackupPolicy(),
		Tuning: c.Tuning, Access: c.Access,
	}
}

// Versions returns the version of each cell's published record as this cell knows it, including its own, sorted by
// cell. It omits this cell while this cell is recovering.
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

// CellOf says where to send a request for a session. If this cell has the session, or knows that it does not exist,
// CellOf returns this cell's id and true. Otherwise it returns the cell to try next and false. That cell may be this
// cell again, while it has not yet learnt which cell is responsible.
func (c Cells) CellOf(session string) (cell uint32, here bool) {
	if c.Enabled() && !c.r.HasSession(session) {
		if cell, elsewhere := c.OtherCellOf(session); elsewhere {
			return cell, false
		}
	}
	return c.ID(), true
}

// OtherCellOf says where to look for a session that this cell does not have. If elsewhere is true, the session may
// exist in another cell, and the first result is the cell to try next. If it is false, this cell may answer that the
// session does not exist (C1).
func (c Cells) OtherCellOf(session string) (cell uint32, elsewhere bool) {
	if !c.Enabled() {
		return 0, false
	}
	if c.Own().GetIncoming().Contains(wire.SlotOf(session)) && c.HasImported(session) && !c.Recovering() {
		return 0, false // it has ended here, and no cell can open it before the handoff ends
	}
	return c.OtherHomeOf(session)
}

// OtherHomeOf says where to open a session that this cell does not have. If elsewhere is true, this cell must not open
// the session, and the first result is the cell to try next.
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

// CheckHome returns OK if this cell is responsible for a session id: it has the session, or it is the cell that may
// open it. Otherwise it returns OTHER_CELL.
func (c Cells) CheckHome(session string) wire.Code {
	if !c.Enabled() || c.r.HasSession(session) {
		return wire.Code_OK
	}
	if _, elsewhere := c.OtherHomeOf(session); elsewhere {
		return wire.Code_OTHER_CELL
	}
	return wire.Code_OK
}

// HasSlots reports whether a cell is responsible for any slots (the hash buckets of session ids), or is about to
// receive some from another cell.
func (c Cells) HasSlots(cell uint32) bool {
	r := c.stored(cell)
	return len(r.GetSlots()) > 0 || r.GetIncoming() != nil
}

// SessionsIn returns how many of this cell's sessions lie in the range of slots that h hands from one cell to another.
func (c Cells) SessionsIn(h *wire.Handoff) (n int) {
	for key, counts := range sessionsInSlot.Scan(c.r, table.Range{From: table.NewKey().Uint(uint64(h.GetFirst()))}) {
		if slot, _ := key.CutUint(); !h.Contains(uint32(slot)) {
			break
		}
		n += int(counts[0])
	}
	return n
}

// IsEmpty reports whether this cell may retire from the cluster: it is responsible for no session ids, is not about to
// receive any, and has no messages left to deliver to other cells.
func (c Cells) IsEmpty() bool {
	return c.Enabled() && !c.HasSlots(c.ID()) && c.OutgoingMessages() == 0
}

// hasReleased reports whether another cell has retired, and this cell waits for no response from it: neither to a batch
// of messages, nor in a handoff of sessions.
func (c Cells) hasReleased(other *wire.CellRecord) bool {
	outgoing := c.Own().GetOutgoing()
	isTarget := outgoing != nil && outgoing.GetTarget() == other.GetId()
	return other.GetRetired() && len(c.Link(other.GetId()).GetBatch()) == 0 && !isTarget
}

// CanRemove reports whether a cell can be removed from the cluster: it has retired, and no cell that may have sent it
// messages or sessions still waits for a response.
func (c Cells) CanRemove(id uint32) bool {
	return c.hasReleased(c.Copy(id)) && !slices.ContainsFunc(c.List().GetMembers(), func(m *wire.CellMember) bool {
		r := c.Copy(m.GetId())
		return m.GetId() != c.ID() && m.GetState() != wire.CellState_CELL_STATE_NEW && !r.GetRetired() &&
			!slices.Contains(r.GetReleased(), id)
	})
}
