package operator

import (
	"context"
	"errors"
	"slices"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/server/accessrules"
	"github.com/baton-cluster/baton/server/internal/trust"
)

// lockOut locks machines out, and then removes their nodes where that is possible at once.
func (o *Operator) lockOut(ctx context.Context, req admin.LockOutRequest) (admin.LockOutResult, error) {
	ctx = context.WithValue(ctx, namedCellKey{}, "") // a lock-out concerns all cells
	status, err := NewViewer(o).Status(ctx)
	if err != nil {
		return admin.LockOutResult{}, err
	}
	if req.Set, err = accessrules.Check(req.Set); err != nil {
		return admin.LockOutResult{}, err
	}
	out, err := o.cfg.Trust.LockOut(ctx, req, status.Nodes)
	if err == nil && !req.DryRun && len(req.Set) > 0 {
		o.auditAccess(ctx, admin.MethodLockOut.Path, req.Set)
	}
	if errors.Is(err, trust.ErrOwnNode) {
		if err = o.cfg.Group.TransferLeadership(ctx); err == nil {
			err = errNoLeader // the request goes to the next leader
		}
	}
	out.BackupsPaused = describeBackupPause(backupPolicy{&o.cfg}.current())
	ctx = trust.WithCaller(ctx, trust.Caller{}) // the caller was admitted under the former authority
	out.NotRemoved = slices.DeleteFunc(out.NotRemoved, func(id string) bool {
		_, err := callNodeCell(ctx, o, id, admin.MethodRemoveServer, admin.RemoveRequest{Node: id})
		return err == nil
	})
	return out, err
}
