package operator

import (
	"context"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// requestBase makes this cell's leader write a new base.
func (b backupPolicy) requestBase(ctx context.Context, _ struct{}) (admin.BaseRequest, error) {
	return b.note(ctx, &wire.NoteArchive{Kind: &wire.NoteArchive_BaseWanted{BaseWanted: true}})
}

// resume lets this cell's nodes upload although their data directories were copied or moved.
func (b backupPolicy) resume(ctx context.Context, _ struct{}) (admin.BaseRequest, error) {
	return b.note(ctx, &wire.NoteArchive{Kind: &wire.NoteArchive_Resume{Resume: true}})
}

// note commits an operator's request to this cell's archive, and returns its index.
func (b backupPolicy) note(ctx context.Context, note *wire.NoteArchive) (admin.BaseRequest, error) {
	var progress *wire.ArchiveProgress
	b.cfg.State.View(func(st *state.Reader) { progress = st.Archive() })
	if progress == nil {
		return admin.BaseRequest{}, wire.Errorf(wire.Code_BAD_REQUEST, "the cluster uploads no backups: see `baton settings`")
	}
	note.Epoch = progress.GetEpoch()
	res, err := b.cfg.Group.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_NoteArchive{NoteArchive: note}})
	if err != nil {
		return admin.BaseRequest{}, err
	}
	switch res[0].GetCode() {
	case wire.Code_OK:
		return admin.BaseRequest{Index: res[0].GetPosition() >> state.PositionBits}, nil
	case wire.Code_WRONG_CLUSTER:
		return admin.BaseRequest{}, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"the target has another history of this cell: set a new one with `baton settings set backup-to=…`",
		)
	}
	return admin.BaseRequest{}, wire.Errorf(wire.Code_RETRY, "the backup has not begun at its target yet: see `baton status`")
}
