package operator

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

// beginErasureTimeout bounds the wait for each cell, so that one without a leader does not hide the others.
const beginErasureTimeout = 6 * time.Second

// beginErasure begins an erasure in this node's cell. The cell's leader and its nodes do the rest by themselves.
func (o *Operator) beginErasure(ctx context.Context, _ struct{}) ([]admin.CellErasure, error) {
	res, err := o.cfg.Group.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_BeginErasure{BeginErasure: &wire.BeginErasure{}}})
	if err != nil {
		return nil, err
	}
	if code := res[0].GetCode(); code != wire.Code_OK {
		return nil, wire.Errorf(code, "the erasure was refused")
	}
	return []admin.CellErasure{{Cell: o.cells.ownName(), Begun: res[0].GetPosition()}}, nil
}

// beginErasure begins an erasure in each cell that responds.
func (a allCells) beginErasure(ctx context.Context, req struct{}) (all []admin.CellErasure, err error) {
	ctx, cancel := context.WithTimeout(ctx, beginErasureTimeout)
	defer cancel()
	for _, r := range callAllCells(ctx, a.o, admin.MethodErase, req) {
		if r.err != nil {
			all = append(all, admin.CellErasure{Cell: r.cell.GetName(), Error: wire.AsError(r.err).Message})
		} else {
			all = append(all, r.resp...)
		}
	}
	return all, nil
}
