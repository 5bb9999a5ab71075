package operator

import (
	"context"

	"github.com/baton-cluster/baton/admin"
)

// FormerBackups is the part of archiver.Archiver that finds and deletes the chains which the cluster does not write.
type FormerBackups interface {
	FormerBackups(context.Context) ([]admin.FormerBackup, error)
	DeleteFormerBackups(context.Context, admin.DeleteBackupRequest) ([]admin.FormerBackup, error)
}

func (o *Operator) addFormerBackupRoutes() {
	list := func(ctx context.Context, _ struct{}) ([]admin.FormerBackup, error) {
		return o.cfg.Archiver().FormerBackups(ctx)
	}
	remove := func(ctx context.Context, req admin.DeleteBackupRequest) ([]admin.FormerBackup, error) {
		return o.cfg.Archiver().DeleteFormerBackups(ctx, req)
	}
	addClusterRoute(o, admin.MethodFormerBackups, whenServing(o, list), backupsOfAllCells(o, admin.MethodFormerBackups))
	addClusterRoute(o, admin.MethodDeleteFormerBackups, whenServing(o, remove), backupsOfAllCells(o, admin.MethodDeleteFormerBackups))
}

func backupsOfAllCells[Req any](
	o *Operator,
	m admin.Method[Req, []admin.FormerBackup],
) func(context.Context, Req) ([]admin.FormerBackup, error) {
	return func(ctx context.Context, req Req) (all []admin.FormerBackup, _ error) {
		cells := callAllCells(ctx, o, m, req)
		for _, r := range cells {
			if r.err != nil {
				return nil, errorOfCell(r.cell, len(cells), r.err)
			}
			all = append(all, r.resp...)
		}
		return all, nil
	}
}
