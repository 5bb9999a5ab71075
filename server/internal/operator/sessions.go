package operator

import (
	"context"
	"encoding/hex"
	"fmt"
	"math"
	"sort"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func (o *Operator) listSessions(ctx context.Context, f admin.SessionFilter) ([]admin.SessionInfo, error) {
	page, err := parsePage(f)
	if err != nil {
		return nil, err
	}
	if f.Failures {
		return o.listFailingSessions(ctx, page, f.Handler)
	}
	if f.Identity != "" { // such a list ends a user's logins, so it must have the newest
		if err := o.cfg.CatchUp(ctx); err != nil {
			return nil, err
		}
	}
	id := ""
	if f.Owner != "" {
		w, err := o.cfg.Roster.FindWorker(f.Owner)
		if err != nil {
			return nil, err
		}
		id = w.GetId()
	}
	var rows []state.Summary
	var now uint64
	o.cfg.State.View(func(st *state.Reader) {
		now = st.TimeUS()
		switch {
		case f.Identity != "":
			rows = sessionsOfUser(st, f.Identity, page)
		case id != "":
			rows = st.SessionsOf(id, page)
		default:
			rows = st.Sessions(page)
		}
	})
	return o.sessionInfos(rows, now), nil
}

func parsePage(f admin.SessionFilter) (state.Page, error) {
	if f.Limit < 1 || f.Limit > admin.SessionsPageMax {
		return state.Page{}, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"a page has 1 to %d sessions: request longer lists page by page",
			admin.SessionsPageMax,
		)
	}
	if f.Failures && f.Owner != "" {
		return state.Page{}, wire.Errorf(wire.Code_BAD_REQUEST, "select sessions either by their owner or by their failures")
	}
	if f.Handler != "" && !f.Failures {
		return state.Page{}, wire.Errorf(wire.Code_BAD_REQUEST, "a handler selects only among the sessions with failures")
	}
	if f.Identity != "" && (f.Failures || f.Owner != "" || f.Prefix != "") {
		return state.Page{}, wire.Errorf(wire.Code_BAD_REQUEST, "select a user's sessions without an owner, a prefix or failures")
	}
	return state.Page{Prefix: f.Prefix, After: f.After, Limit: f.Limit}, nil
}

// limitOrAll returns limit, or the largest int if limit is not positive.
func limitOrAll(limit int) int {
	if limit <= 0 {
		return math.MaxInt
	}
	return limit
}

// listUnowned lists the sessions that have lost their owner.
func (o *Operator) listUnowned(ctx context.Context, f admin.SessionFilter) ([]admin.SessionInfo, error) {
	page, err := parsePage(f)
	if err != nil {
		return nil, err
	}
	if err := o.cfg.CatchUp(ctx); err != nil {
		return nil, err
	}
	var rows []state.Summary
	var now uint64
	o.cfg.State.View(func(st *state.Reader) {
		now = st.TimeUS()
		rows = st.OwnerlessSessions(page)
	})
	return o.sessionInfos(rows, now), nil
}

func (o *Operator) sessionInfos(rows []state.Summary, now uint64) []admin.SessionInfo {
	out := make([]admin.SessionInfo, 0, len(rows))
	cell := o.cells.ownName()
	for i, r := range rows {
		out = append(out, o.sessionInfo(r, now))
		out[i].Cell = cell
	}
	return out
}

func (o *Operator) sessionInfo(s state.Summary, now uint64) admin.SessionInfo {
	i := admin.SessionInfo{
		ID:           s.ID,
		Incarnation:  s.Owner.GetIncarnation(),
		Epoch:        s.Epoch,
		Identity:     s.Identity,
		Sponsor:      s.Sponsor,
		Login:        api.IsLoginID(s.ID),
		User:         s.User,
		Attached:     s.Attached,
		Asleep:       s.Asleep,
		TTLS:         int64(s.TTLUS / 1e6),
		ExpiresInS:   -1,
		Bytes:        s.Bytes,
		Migration:    s.Migration,
		StateVersion: s.StateVersion,
		FailedWork:   s.FailedWork,
	}
	if s.Valid {
		i.Owner = o.cfg.Roster.WorkerName(s.Owner.GetWorker())
	}
	if s.TTLUS == wire.TTLNeverUS {
		i.TTLS = -1
	} else if s.ExpiresUS != 0 {
		i.ExpiresInS = max(0, int64(s.ExpiresUS)-int64(now)) / 1e6
	}
	if s.DeadlineUS != 0 {
		i.Deadline = time.UnixMicro(int64(s.DeadlineUS)).UTC()
		if left := max(0, i.Deadline.Unix()-o.cfg.Clock.Wall().Unix()); i.ExpiresInS < 0 || left < i.ExpiresInS {
			i.ExpiresInS = left
		}
	}
	return i
}

// loadSession catches up with the log, and returns a session and the current log time.
func (o *Operator) loadSession(ctx context.Context, id string) (row *wire.SessionRow, sum state.Summary, now uint64, err error) {
	return o.loadSessionAnd(ctx, id, func(*state.Reader) {})
}

// loadSessionAnd is like loadSession. If the session exists, it also calls readMore with the state that has the row.
func (o *Operator) loadSessionAnd(
	ctx context.Context,
	id string,
	readMore func(*state.Reader),
) (row *wire.SessionRow, sum state.Summary, now uint64, err error) {
	if err := api.CheckSessionOrLoginID(id); err != nil {
		return nil, sum, 0, err
	}
	if err := o.cfg.CatchUp(ctx); err != nil {
		return nil, sum, 0, err
	}
	var gone wire.Code
	o.cfg.State.View(func(st *state.Reader) {
		row = st.Row(id)
		for i, t := range row.GetTimers() {
			row.Timers[i] = st.CorrectWait(t)
		}
		sum, _ = st.Session(id)
		now = st.TimeUS()
		gone = st.Location(id).GetGone()
		if row != nil {
			readMore(st)
		}
	})
	if row == nil {
		return nil, sum, 0, wire.Errorf(gone, "there is no session %q", id)
	}
	return row, sum, now, nil
}

func (o *Operator) showSession(ctx context.Context, ref admin.SessionRef) (admin.SessionInfo, error) {
	var view state.View // for the journals, because reading a view delays no entry
	row, sum, now, err := o.loadSessionAnd(ctx, ref.ID, func(st *state.Reader) { view = st.View() })
	if err != nil {
		return admin.SessionInfo{}, err
	}
	defer view.Close()
	i := o.sessionInfo(sum, now)
	i.Cell = o.cells.ownName()
	var last *wire.ClientWindow
	for _, c := range row.GetClients() {
		if last == nil || c.GetAttached() > last.GetAttached() {
			last = c
		}
	}
	i.NextSeq, i.AckedSeq = last.GetLast()+1, last.GetAck()
	i.StateHash = fmt.Sprintf("%016x", stateDigest(row))
	i.Contents = listContents(row, now, o.cfg.Roster.WorkerName)
	for _, a := range row.GetAttachments() {
		i.Clients = append(i.Clients, hex.EncodeToString(a.GetClient()))
		i.ClientIdentities = append(i.ClientIdentities, identityOf(row, string(a.GetClient())))
	}
	return i, addSteps(i.Contents.Tasks, view.Session(ref.ID))
}

// stateDigest hashes a session's keys and values.
func stateDigest(row *wire.SessionRow) uint64 {
	return wire.Digest(&wire.Write{Changes: row.GetState()})
}

func (o *Operator) explainSession(ctx context.Context, ref admin.SessionRef) (admin.Explanation, error) {
	id := ref.ID
	row, _, _, err := o.loadSession(ctx, id)
	e := admin.Explanation{ID: id, Changes: []admin.OwnerChange{}, Acts: o.listAuditRecords(id)}
	if code := wire.CodeOf(err); code == wire.Code_UNAVAILABLE || code == wire.Code_OTHER_CELL || err != nil && len(e.Acts) == 0 {
		return admin.Explanation{}, err
	}
	if err != nil {
		e.Gone = wire.CodeOf(err).Label()
	}
	for _, h := range row.GetHistory() {
		e.Changes = append(e.Changes, admin.OwnerChange{
			Epoch: h.GetEpoch(), Owner: o.cfg.Roster.WorkerName(h.GetOwner().GetWorker()), Incarnation: h.GetOwner().GetIncarnation(),
			From: o.cfg.Roster.WorkerName(h.GetFrom()), Index: h.GetIndex(), At: time.UnixMicro(h.GetWallUs()).UTC(),
			Reason: h.GetReason(), By: h.GetBy(), Migration: h.GetMigration(), PauseUS: h.GetPauseUs(),
		})
	}
	o.addMigrationMetadata(&e)
	sort.SliceStable(e.Changes, func(i, j int) bool { return e.Changes[i].Epoch < e.Changes[j].Epoch })
	return e, nil
}

// addMigrationMetadata adds to a session's history the metadata of its migrations and the pauses
// of its batches, as far as their records still exist.
func (o *Operator) addMigrationMetadata(e *admin.Explanation) {
	o.cfg.State.View(func(st *state.Reader) {
		for i := range e.Changes {
			if m := st.Migration(e.Changes[i].Migration); m != nil && e.Changes[i].Migration != 0 {
				e.Changes[i].Metadata = metadataOf(m.GetMetadata())
				e.Changes[i].PauseUS = max(e.Changes[i].PauseUS, m.GetPauseUs())
			}
		}
	})
}

// identityOf returns the authenticated identity that the session's row records for a client instance, or "" if the row
// lacks that client.
func identityOf(row *wire.SessionRow, client string) string {
	for _, c := range row.GetClients() {
		if string(c.GetClient()) == client {
			return c.GetIdentity()
		}
	}
	return ""
}
