package operator

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// restores proposes the steps by which a session is restored from a backup. store/restore.go has the rules.
type restores struct{ cfg *Config }

// restoreRefusals explains the log's refusals. Any other refusal concerns the content.
var restoreRefusals = map[wire.Code]string{
	wire.Code_SESSION_EXISTS:   "a session has that id: choose another id with --as, or replace the session with --overwrite",
	wire.Code_BUDGET_EXCEEDED:  "the disk budget or a node's disk has no room for it: see `baton settings`",
	wire.Code_COLLECTIONS_FULL: "its collections exceed the limit for one session: see `baton settings`",
	wire.Code_STATE_TOO_NEW:    "the present owner's application is too old for its state: upgrade the application",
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
		cmp.Or(restoreRefusals[code], "its content is invalid: use another backup"),
	)
}

func (r restores) propose(ctx context.Context, cmd *wire.Command) (*wire.Result, error) {
	if err := wire.CheckSessionID(cmd.Session()); err != nil {
		return nil, err
	}
	res, err := r.cfg.Group.ProposeWait(ctx, cmd)
	if err != nil {
		return nil, err
	}
	if code := res[0].GetCode(); code != wire.Code_OK {
		return nil, errNotRestored(cmd.Session(), code)
	}
	return res[0], nil
}

func (r restores) begin(ctx context.Context, req admin.RestoreRequest) (admin.RestoreRef, error) {
	res, err := r.propose(ctx, &wire.Command{Kind: &wire.Command_BeginRestore{BeginRestore: &wire.BeginRestore{
		Session: req.ID, Nonce: req.Nonce, Overwrite: req.Overwrite, DryRun: req.DryRun, Bytes: req.Bytes, ItemBytes: req.ItemBytes,
		SecretHash: req.SecretHash, TtlUs: req.TTLUS, Shared: req.Shared,
		Identity: req.Identity, Address: req.Address, Token: req.TokenName, StateVersion: req.StateVersion,
	}}})
	ref := admin.RestoreRef{ID: req.ID, Nonce: req.Nonce, Number: res.GetCurrent(), Replaces: res.GetEpoch() != 0}
	r.cfg.State.View(func(st *store.Reader) {
		if st.Archive() != nil {
			ref.Index, ref.Cell = res.GetPosition()>>store.PositionBits, st.Cells().Own().GetName()
		}
	})
	return ref, err
}

func (r restores) stage(ctx context.Context, req admin.RestorePage) (struct{}, error) {
	page := &wire.RestorePage{}
	// An unknown field in the log would stop all nodes. Here it makes the sizes differ.
	known := proto.UnmarshalOptions{DiscardUnknown: true}
	if err := known.Unmarshal(req.Content, page); err != nil || proto.Size(page) != len(req.Content) {
		return struct{}{}, wire.Errorf(wire.Code_BAD_REQUEST, "this node cannot read the page: use a command of the node's version")
	}
	if code := store.CheckRestorePage(page); code != wire.Code_OK {
		return struct{}{}, errNotRestored(req.ID, code)
	}
	_, err := r.propose(ctx, &wire.Command{Kind: &wire.Command_StageRestore{StageRestore: &wire.StageRestore{
		Session: req.ID, Nonce: req.Nonce, Restore: req.Number, Number: req.Page, Page: page,
	}}})
	return struct{}{}, err
}

func (r restores) end(ctx context.Context, req admin.RestoreEnd) (restored bool, err error) {
	if len(req.Revocations) > wire.RestoreRevocationsMax {
		return false, wire.Errorf(
			wire.Code_TOO_MANY,
			"cannot restore session %q: it has more than %d revocations",
			req.ID,
			wire.RestoreRevocationsMax,
		)
	}
	c := &wire.EndRestore{
		Session: req.ID,
		Nonce:   req.Nonce,
		Restore: req.Number,
		Pages:   req.Pages,
		Abort:   req.Abort,
		By:      cmp.Or(req.By, "operator"),
	}
	for _, v := range req.Revocations {
		c.Revocations = append(
			c.Revocations,
			&wire.Revocation{Identity: v.Identity, IssuedUs: v.At.UnixMicro(), UntilUs: uint64(max(v.EndsInUS, 0)), By: v.By},
		)
	}
	res, err := r.propose(ctx, &wire.Command{Kind: &wire.Command_EndRestore{EndRestore: c}})
	if err != nil || req.Abort && !res.GetDuplicate() {
		return false, err
	}
	if !res.GetDuplicate() {
		r.cfg.Log.Info("a session was restored from a backup", "session", req.ID, "replaced", req.Replaces, "by", c.By)
	}
	if version := res.GetRecordVersion(); version != 0 {
		r.cfg.Cells.AwaitAnnounced(ctx, version)
	}
	return true, releases(r).await(ctx, req.ID, res.GetLocation().GetOwner())
}
