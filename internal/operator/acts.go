package operator

import (
	"cmp"
	"context"
	"crypto/subtle"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// An operator may read, close and disconnect any session without its secret. Each such act is
// committed to the log before it is executed, so that the audit trail is complete.

// actRetry is the pause before an act is retried on a session that is changing owners.
const actRetry = 50 * time.Millisecond

// CommitAuditRecord commits the audit record of an act, and returns the session that the act is meant for. It fails
// if the session does not exist.
func CommitAuditRecord(ctx context.Context, log Proposer, a *wire.NoteAct) (life wire.Life, err error) {
	if a.By == "" {
		a.By = "operator"
	}
	if err := wire.CheckSessionID(a.GetSession()); err != nil {
		return life, err
	}
	res, err := log.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_NoteAct{NoteAct: a}})
	if err != nil {
		return life, err
	}
	if code := res[0].GetCode(); code != wire.Code_OK {
		return life, wire.Errorf(code, "there is no session %q", a.GetSession())
	}
	return wire.Life{FirstEpoch: res[0].GetEpoch()}, nil
}

// listAuditRecords returns the recorded acts on a session.
func (o *Operator) listAuditRecords(session string) []admin.OperatorAct {
	out := []admin.OperatorAct{}
	o.cfg.State.View(func(st *store.Reader) {
		for _, a := range st.AuditRecords(session) {
			out = append(out, admin.OperatorAct{
				Act: a.GetAct(), Detail: a.GetDetail(), By: a.GetBy(), At: time.UnixMicro(a.GetWallUs()).UTC(),
				Index: a.GetIndex(), Times: a.GetTimes(),
			})
		}
	})
	return out
}

// readSession returns keys of a session from the replicated state, without involving the
// owner. The read is linearizable because loadSession catches up with the log.
func (o *Operator) readSession(ctx context.Context, req admin.ReadRequest) (admin.SessionContent, error) {
	if len(req.SecretHash) == 0 {
		detail := req.Key
		if detail == "" {
			detail = req.Prefix + "*"
		}
		if _, err := CommitAuditRecord(ctx, o.cfg.Group, &wire.NoteAct{Session: req.ID, Act: "read", Detail: detail, By: req.By}); err != nil {
			return admin.SessionContent{}, err
		}
	}
	row, sum, _, err := o.loadSession(ctx, req.ID)
	if err != nil {
		return admin.SessionContent{}, err
	}
	if len(req.SecretHash) > 0 && subtle.ConstantTimeCompare(req.SecretHash, row.GetSecretHash()) != 1 {
		return admin.SessionContent{}, wire.Errorf(wire.Code_BAD_SECRET, "the secret is not that of session %q", req.ID)
	}
	out := admin.SessionContent{ID: req.ID, Epoch: row.GetEpoch(), Index: row.GetChange(), FirstEpoch: row.GetFirstEpoch(), Keys: []admin.KeyValue{}}
	if req.Timers {
		for _, t := range row.GetTimers() {
			out.Timers = append(out.Timers, admin.KeyValue{Key: t.GetId().Label(), Bytes: len(t.GetPayload()), Value: t.GetPayload()})
		}
	}
	if sum.Valid {
		out.Owner = o.cfg.Roster.WorkerName(sum.Owner.GetWorker())
	}
	key := req.Key
	if !slices.ContainsFunc(row.GetState(), func(c *wire.Change) bool { return c.GetKey() == key }) {
		key = wire.AppPrefix + key
	}
	for _, c := range row.GetState() {
		switch {
		case req.Key != "" && c.GetKey() == key, req.Key == "" && req.Values && strings.HasPrefix(c.GetKey(), req.Prefix):
			out.Keys = append(out.Keys, admin.KeyValue{Key: c.GetKey(), Bytes: len(c.GetValue()), Value: c.GetValue()})
		case req.Key == "" && strings.HasPrefix(c.GetKey(), req.Prefix):
			out.Keys = append(out.Keys, admin.KeyValue{Key: c.GetKey(), Bytes: len(c.GetValue())})
		}
	}
	return out, nil
}

// closeSession runs on the leader. An owner learns of the close from the log.
func (o *Operator) closeSession(ctx context.Context, req admin.SessionAct) (struct{}, error) {
	life, err := CommitAuditRecord(ctx, o.cfg.Group, &wire.NoteAct{Session: req.ID, Act: "close", By: req.By})
	if err != nil {
		return struct{}{}, err
	}
	o.cfg.Log.Info("an operator closes a session", "session", req.ID, "by", req.By)
	for {
		code, err := o.closeLife(ctx, req.ID, life)
		if err != nil {
			return struct{}{}, err
		}
		switch code {
		case wire.Code_OK, wire.Code_SESSION_CLOSED, wire.Code_SESSION_EXPIRED, wire.Code_UNKNOWN_SESSION:
			return struct{}{}, nil // it existed when the act was recorded
		case wire.Code_OTHER_CELL:
			return struct{}{}, wire.Errorf(code, "session %q has moved to another cell", req.ID)
		}
		if env.Sleep(ctx, o.cfg.Clock, actRetry) != nil {
			return struct{}{}, wire.Errorf(wire.Code_UNAVAILABLE, "session %q cannot be closed at the moment (%s): retry", req.ID, code.Label())
		}
	}
}

// closeLife tries once to close a life of a session, and returns the log's code.
func (o *Operator) closeLife(ctx context.Context, id string, life wire.Life) (wire.Code, error) {
	res, err := o.cfg.Group.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_Locate{Locate: &wire.Locate{Session: id}}})
	if err != nil {
		return 0, err
	}
	cmd := &wire.Command{}
	switch loc := res[0].GetLocation(); {
	case !loc.GetFound():
		return cmp.Or(loc.GetGone(), wire.Code_RETRY), nil
	case !loc.Life().IsSameSession(life):
		return wire.Code_SESSION_CLOSED, nil // its id was opened again
	case loc.GetValid():
		cmd.Kind = &wire.Command_Close{Close: &wire.CloseSession{Session: id, Epoch: loc.GetEpoch(), Owner: loc.GetOwner()}}
	default:
		cmd.Kind = &wire.Command_CloseUnowned{CloseUnowned: &wire.CloseUnowned{Session: id, Epoch: loc.GetEpoch()}}
	}
	if res, err = o.cfg.Group.ProposeWait(ctx, cmd); err != nil {
		return 0, err
	}
	if res[0].GetCode() == wire.Code_OK {
		err = releases{&o.cfg}.await(ctx, id, cmd.GetClose().GetOwner())
	}
	return res[0].GetCode(), err
}
