package store

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/store/table"
)

func init() {
	declare((*wire.Command).GetImportSessions, applyImportSessions,
		properties{level: 4, init: afterInit, firstCell: anyCell, waits: runsInRecovery, followers: followersAwait})
}

// isForeignTarget reports whether the cluster has several cells and the given target of a move is not a worker of this
// cell.
func isForeignTarget(tx *state.Tx, to state.Owner) bool {
	return tx.Cells().Enabled() && tx.Worker(to.Worker) == nil
}

// checkForeignTarget returns OK if the session s may move to the given worker, which is in another cell. The session's
// slot (its hash bucket of session ids) must be in the process of being handed off to that cell, the worker's
// incarnation must be valid, and its application must be able to read the version of the session's state.
func checkForeignTarget(tx *state.Tx, s *state.Session, to state.Owner) wire.Code {
	w, cell := tx.Cells().ForeignWorker(to.Worker)
	switch h := tx.Cells().Own().GetOutgoing(); {
	case !tx.IsValidCaller(to):
		return wire.Code_TARGET_STALE
	case !h.Contains(wire.SlotOf(s.ID)) || h.GetTarget() != cell:
		return wire.Code_HANDOFF_ENDED
	case w.GetStateVersion() < s.StateVersion:
		return wire.Code_STATE_TOO_NEW
	}
	return wire.Code_OK
}

// exportSession removes a session from this cell, and stores it as a parcel: the form in which another cell will import
// it (C3, C6). The parameter to is the intended owner there, or zero if there is none. idle is set if the session has
// no live state, so that the parcel is all of it.
//
// The caller has checked the target, and that the present owner can no longer act (C2). exportSession changes nothing
// unless it returns OK.
func exportSession(tx *state.Tx, s *state.Session, to state.Owner, idle bool) wire.Code {
	p, cells := tx.NewParcel(s), tx.Cells()
	cell := cells.Own().GetOutgoing().GetTarget()
	p.Target, p.Idle, p.TargetRecoveredUs = to.Proto(), idle, cells.Copy(cell).GetRecoveredUs()
	switch {
	case slices.ContainsFunc(p.Outgoing, cells.IsBound):
		// A message of the session is on its way to another cell, and needs its receipt first (C9).
		return wire.Code_RETRY
	case proto.Size(p) > wire.ParcelBytesMax:
		return wire.Code_STATE_TOO_LARGE
	}
	tx.Export(s, p)
	removeMessagesAndRevocations(tx, s)
	publishReceipts(tx, s.ID)
	return wire.Code_OK
}

// removeMessagesAndRevocations removes what this cell still holds for a session that has left it: the inbox, the
// revocations, and the messages that the session has sent to other cells, except for those in a batch that awaits its
// receipts.
func removeMessagesAndRevocations(tx *state.Tx, s *state.Session) {
	for _, m := range tx.Inbox(s.ID, 0, -1) {
		state.Messages.Delete(tx, m)
	}
	for _, m := range slices.DeleteFunc(tx.Cells().SentBy(s.ID), tx.Cells().IsBound) {
		state.Outgoing.Delete(tx, m)
	}
	for _, v := range tx.SessionRevocations(s.ID) {
		tx.LiftRevocation(s.ID, v.Identity)
	}
	tx.Emit(state.Event{Kind: state.EventSession, Session: s.ID, Worker: s.Owner.Worker})
}

// applyImportSessions adds sessions that another cell has exported to this cell. The rows of a session may arrive in
// earlier commands, as pages and pieces, and are staged until the session's parcel arrives. Each session is imported at
// most once (C4).
func applyImportSessions(tx *state.Tx, c *wire.ImportSessions, res *wire.Result) {
	cells := tx.Cells()
	headers, ok := checkImport(c)
	switch {
	case !ok:
		res.Code = wire.Code_BAD_REQUEST
		return
	case c.GetLive() && len(headers) == 1 && reportImported(tx, headers[0].ID, headers[0].Epoch, res):
		res.Duplicate = true
		return
	case !isSameHandoff(cells.Own().GetIncoming(), c.GetHandoff()):
		res.Code = wire.Code_HANDOFF_ENDED
		return
	case !cells.HasRosterOf(c.GetRoster()):
		res.Code = wire.Code_RETRY
		return
	case slices.ContainsFunc(c.GetPieces(), cells.HasLaterPiece):
		res.Code = wire.Code_CHANGE_MISMATCH
		return
	}
	tx.RaiseOpenClock(c.GetClockUs())
	defer useReservation(tx, tx.RowBytes())
	for _, row := range c.GetRows() {
		table.Adopt(tx, table.Row{Key: row.GetKey(), Value: row.GetValue()}, tx.ShiftFrom(c.GetTimeUs(), c.GetEntryTimeUs()))
	}
	for _, v := range c.GetRevocations() {
		tx.MergeRevocation(v, tx.ShiftFrom(0, 0).Apply(table.LogTime, v.GetUntilUs()))
	}
	for _, page := range c.GetPages() {
		if !cells.HasImported(page.GetSession()) {
			tx.Stage(page)
		}
	}
	for _, piece := range c.GetPieces() {
		if !cells.HasImported(piece.GetSession()) {
			tx.StagePiece(piece)
		}
	}
	for i, p := range c.GetParcels() {
		s, exportedIn := headers[i], headers[i].Epoch
		if !cells.HasImported(s.ID) && tx.Import(s, p) {
			mayBeOutdated := p.GetTargetRecoveredUs() < cells.Own().GetRecoveredUs() // the former log may have served it
			if mayBeOutdated && p.GetTarget() != nil {
				markRecovered(tx, s)
			}
			addParcelContent(tx, s, p, c)
			if mayBeOutdated && s.IsLogin() { // its user may have logged out there
				endLogin(tx, s)
			}
		}
		if c.GetLive() {
			reportImported(tx, s.ID, exportedIn, res)
		}
	}
}

// useReservation reduces the disk budget that ExpectSlots has reserved for the sessions arriving from another cell, by
// the bytes that the present import has added. The parameter before is the value of tx.RowBytes before the import.
func useReservation(tx *state.Tx, before uint64) {
	tx.Flush()
	if reserved := tx.Cells().Row().GetReservedBytes(); reserved > 0 && tx.RowBytes() > before {
		tx.UpdateCellRow(func(row *wire.CellRow) { row.ReservedBytes = reserved - min(reserved, tx.RowBytes()-before) })
	}
}

// checkImport validates an ImportSessions without reference to the state, and decodes the main row (the header) of each
// session that the command carries. ok is false if the command is malformed.
func checkImport(c *wire.ImportSessions) (headers []*state.Session, ok bool) {
	arrives := func(session string) bool { return c.GetHandoff().Contains(wire.SlotOf(session)) }
	areValid := func(rows []*wire.Row, inSpace bool) bool {
		isInvalid := func(r *wire.Row) bool { return table.Row{Key: r.GetKey(), Value: r.GetValue()}.Check(inSpace) != nil }
		return !slices.ContainsFunc(rows, isInvalid)
	}
	for _, p := range c.GetParcels() {
		s, err := state.HeaderOf(p)
		if err != nil || !arrives(s.ID) {
			return nil, false
		}
		headers = append(headers, s)
	}
	isBadPiece := func(p *wire.ItemPiece) bool { return !arrives(p.GetSession()) || !state.IsValidPiece(p) }
	isBadPage := func(p *wire.ParcelPage) bool { return !arrives(p.GetSession()) || !areValid(p.GetRows(), true) }
	hasTooMany := c.GetLive() && len(headers) > 1 // a live move has one session
	hasBadPart := slices.ContainsFunc(c.GetPieces(), isBadPiece) || slices.ContainsFunc(c.GetPages(), isBadPage)
	return headers, !hasTooMany && !hasBadPart && areValid(c.GetRows(), false)
}

// reportImported reports whether a session has come from another cell by a move, and still has the owner and epoch that
// its import gave it. If so, it also describes the session in res, so that this owner can activate it. exportedIn is
// the session's last epoch in its former cell.
func reportImported(tx *state.Tx, session string, exportedIn uint64, res *wire.Result) bool {
	history := tx.History(session)
	if n := len(history); n < 2 || history[n-2].Epoch != exportedIn || history[n-1].Reason != state.ReasonOtherCell {
		return false
	}
	reportSession(tx, findStoredSession(tx, session, res), res) // its deadline may have passed on the way
	return true
}

// addParcelContent adds the session s to this cell, with the messages and revocations from p, the parcel in which s was
// exported. c is the import command, or nil if a recovery undoes the export.
//
// The worker that the parcel names as its target becomes the owner if it is valid and has the session's live state, or
// if there was no live state. Otherwise the session has no owner, as after a crash, or stays asleep.
func addParcelContent(tx *state.Tx, s *state.Session, p *wire.Parcel, c *wire.ImportSessions) {
	tx.RaiseEpochs(p.GetEpochs())
	losesNoLiveState := c.GetLive() || p.GetIdle()
	if to := state.OwnerOf(p.GetTarget()); losesNoLiveState && tx.IsValid(to) && tx.CanRead(to, s) {
		giveToTarget(tx, s, to, &wire.OwnerChange{Reason: state.ReasonOtherCell, Migration: tx.Position()}, c.GetWarm())
	} else {
		s.Owner.Incarnation = 0 // the former owner may be a valid worker of this cell
		tx.Emit(state.Event{Kind: state.EventSession, Session: s.ID})
	}
	tx.AddSession(s)
	shift := tx.ShiftFrom(p.GetTimeUs(), p.GetEntryTimeUs())
	for _, m := range p.GetInbox() {
		state.Messages.Put(tx, proto.CloneOf(m))
	}
	for _, m := range p.GetOutgoing() {
		enqueueOutgoing(tx, proto.CloneOf(m))
	}
	for _, v := range p.GetRevocations() {
		tx.MergeRevocation(v, shift.Apply(table.LogTime, v.GetUntilUs()))
	}
}
