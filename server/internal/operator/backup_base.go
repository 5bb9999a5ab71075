package operator

import (
	"context"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// requestBase makes this cell's leader write a new base.
func (b backupPolicy) requestBase(ctx context.Context, _ struct{}) (admin.BaseRequest, error) {
	var progress *wire.ArchiveProgress
	b.cfg.State.View(func(st *state.Reader) { progress = st.Archive() })
	if progress == nil {
		return admin.BaseRequest{}, wire.Errorf(wire.Code_BAD_REQUEST, "the cluster uploads no backups: see `baton settings`")
	}
	note := &wire.NoteArchive{Epoch: progress.GetEpoch(), Kind: &wire.NoteArchive_BaseWanted{BaseWanted: true}}
	res, err := b.cfg.Group.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_NoteArchive{NoteArchive: note}})
	if err != nil {
		return admin.BaseRequest{}, err
	}
	if res[0].GetCode() == wire.Code_OK {
		return admin.BaseRequest{Index: res[0].GetPosition() >> state.PositionBits}, nil
	}
	return admin.BaseRequest{}, wire.Errorf(wire.Code_RETRY, "the backup has not begun at its target yet: see `baton status`")
}
