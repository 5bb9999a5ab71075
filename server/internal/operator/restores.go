package operator

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
)

// restores proposes the steps by which a session is restored or imported. store/backup_restore.go has the rules.
type restores struct{ cfg *Config }

// restoreRefusals explains the log's refusals. Any other refusal concerns the content.
var restoreRefusals = map[wire.Code]string{
	wire.Code_SESSION_EXISTS:   "a session has that id: choose another id with --as, or replace the session with --overwrite",
	wire.Code_BUDGET_EXCEEDED:  "the disk budget or a node's disk has no room for it: see `baton settings`",
	wire.Code_STATE_TOO_LARGE:  "its keys and alarms exceed 1 MiB: move data into collections",
	wire.Code_COLLECTIONS_FULL: "its collections exceed the limit for one session: see `baton settings`",
	wire.Code_STATE_TOO_NEW:    "its state version is above that of the nodes' Go handlers: upgrade them. An app's version is in the key baton.app-version",
	wire.Code_TOO_MANY:         "there are too many unfinished restores, revocations or alarms: retry in a minute",
	wire.Code_CHANGE_MISMATCH:  "the restore has expired, or the session's slot has moved: begin again",
	wire.Code_RETRY:            "its slot is moving to another cell, or its cell is recovering: retry",
	wire.Code_OTHER_CELL:       "it belongs to another cell",
}

func errNotRestored(session string, code wire.Code) error {
	return wire.Errorf(
		code,
		"cannot restore session %q: %s",
		session,
		cmp.Or(restoreRefusals[code], "its content is invalid, or exceeds a limit"),
	)
}

// propose commits steps for one session, and returns what lastResult does.
func (r restores) propose(ctx context.Context, steps ...*wire.Command) (*wire.Result, error) {
	session := steps[0].Session()
	if err := api.CheckSessionID(session); err != nil {
		return nil, err
	}
	results, err := r.cfg.Group.ProposeWait(ctx, steps...)
	if err != nil {
		return nil, err
	}
	return lastResult(session, results)
}

// lastResult returns the result of a session's last step. If that step was refused, the error describes the first refused step.
// Otherwise refusals do not matter: the pages of a repeated request come after the end of their restore.
func lastResult(session string, results []*wire.Result) (*wire.Result, error) {
	last := results[len(results)-1]
	for _, res := range results {
		if last.GetCode() != wire.Code_OK && res.GetCode() != wire.Code_OK {
			return nil, errNotRestored(session, res.GetCode())
		}
	}
	return last, nil
}

func (r restores) begin(ctx context.Context, req admin.RestoreRequest) (admin.RestoreRef, error) {
	steps, err := r.prepareBegin(&req)
	if err != nil {
		return admin.RestoreRef{}, err
	}
	res, err := r.propose(ctx, steps...)
	return r.refOf(&req, res), err
}

func (r restores) prepareBegin(req *admin.RestoreRequest) ([]*wire.Command, error) {
	var isTooNew bool // no node could serve the session
	r.cfg.State.View(func(st *state.Reader) {
		isTooNew = req.StateVersion > 0 && req.StateVersion > st.NewestReadableVersion()
	})
	if isTooNew {
		return nil, errNotRestored(req.ID, wire.Code_STATE_TOO_NEW)
	}
	return []*wire.Command{{Kind: &wire.Command_BeginRestore{BeginRestore: &wire.BeginRestore{
		Session: req.ID, Nonce: req.Nonce, Overwrite: req.Overwrite, DryRun: req.DryRun, Bytes: req.Bytes, ItemBytes: req.ItemBytes,
		SecretHash: req.SecretHash, TtlUs: req.TTLUS, Shared: req.Shared, DeadlineUs: req.DeadlineUS,
		Identity: req.Identity, Address: req.Address, Token: req.TokenName, StateVersion: req.StateVersion, IsNew: req.IsNew,
	}}}}, nil
}

// refOf returns the response to a beginning that has the result res.
func (r restores) refOf(req *admin.RestoreRequest, res *wire.Result) admin.RestoreRef {
	ref := admin.RestoreRef{ID: req.ID, Nonce: req.Nonce, Number: res.GetCurrent(), Replaces: res.GetEpoch() != 0}
	r.cfg.State.View(func(st *state.Reader) {
		if st.Archive() != nil {
			ref.Index, ref.Cell = res.GetPosition()>>state.PositionBits, st.Cells().Own().GetName()
		}
	})
	return ref
}

func (r restores) stage(ctx context.Context, req admin.RestorePage) (struct{}, error) {
	step, err := decodePage(req.RestoreRef, req.Page, req.Content)
	if err == nil {
		_, err = r.propose(ctx, step)
	}
	return struct{}{}, err
}

// decodePage checks the content of a page, and returns the command that stages it.
func decodePage(ref admin.RestoreRef, number uint64, content []byte) (*wire.Command, error) {
	page := &wire.RestorePage{}
	// An unknown field in the log would stop all nodes. Here it makes the sizes differ.
	known := proto.UnmarshalOptions{DiscardUnknown: true}
	if err := known.Unmarshal(content, page); err != nil || proto.Size(page) != len(content) {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "this node cannot read the page: use a command of the node's version")
	}
	if code := store.CheckRestorePage(page); code != wire.Code_OK {
		return nil, errNotRestored(ref.ID, code)
	}
	return &wire.Command{Kind: &wire.Command_StageRestore{StageRestore: &wire.StageRestore{
		Session: ref.ID, Nonce: ref.Nonce, Restore: ref.Number, Number: number, Page: page,
	}}}, nil
}

func (r restores) end(ctx context.Context, req admin.RestoreEnd) (restored bool, err error) {
	steps, err := prepareEnd(&req)
	if err != nil {
		return false, err
	}
	res, err := r.propose(ctx, steps...)
	if err != nil {
		return false, err
	}
	return r.confirmEnd(ctx, &req, res)
}

func prepareEnd(req *admin.RestoreEnd) (steps []*wire.Command, _ error) {
	switch {
	case len(req.Revocations) > wire.RestoreRevocationsMax:
		return nil, wire.Errorf(wire.Code_TOO_MANY, "session %q has more than %d revocations", req.ID, wire.RestoreRevocationsMax)
	case !req.FitsLastPages():
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the last pages are too many or too large: stage them")
	}
	c := &wire.EndRestore{
		Session:  req.ID,
		Nonce:    req.Nonce,
		Restore:  req.Number,
		Pages:    req.Pages,
		Abort:    req.Abort,
		Imported: req.Imported,
		By:       cmp.Or(req.By, "operator"),
	}
	for _, content := range req.LastPages {
		step, err := decodePage(req.RestoreRef, c.Pages, content)
		if err != nil {
			return nil, err
		}
		steps = append(steps, step)
		c.Pages++
	}
	for _, v := range req.Revocations {
		c.Revocations = append(
			c.Revocations,
			&wire.Revocation{Identity: v.Identity, IssuedUs: v.At.UnixMicro(), UntilUs: uint64(max(v.EndsInUS, 0)), By: v.By},
		)
	}
	return append(steps, &wire.Command{Kind: &wire.Command_EndRestore{EndRestore: c}}), nil
}

// confirmEnd returns the response to an end that has the result res, once no node serves a session that it has replaced.
func (r restores) confirmEnd(ctx context.Context, req *admin.RestoreEnd, res *wire.Result) (restored bool, _ error) {
	if req.Abort && !res.GetDuplicate() {
		return false, nil
	}
	if !res.GetDuplicate() && !req.Imported {
		r.cfg.Log.Info(
			"a session was restored from a backup",
			"session",
			req.ID,
			"replaced",
			req.Replaces,
			"by",
			cmp.Or(req.By, "operator"),
		)
	}
	if version := res.GetRecordVersion(); version != 0 {
		r.cfg.Cells.AwaitAnnounced(ctx, version)
	}
	return true, releases(r).await(ctx, req.ID, res.GetLocation().GetOwner())
}
