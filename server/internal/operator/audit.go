package operator

import (
	"context"
	"fmt"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/repair"
	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/internal/wire"
)

// auditTokenBytesMax bounds the token of an audit, which each node remembers.
const auditTokenBytesMax = 64

// audit begins the audits of the nodes of this cell, or returns their progress.
func (o *Operator) audit(ctx context.Context, req admin.AuditRequest) (out []admin.NodeAudit, err error) {
	if req.Token == "" || len(req.Token) > auditTokenBytesMax {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "an audit needs a random token of 1 to %d bytes", auditTokenBytesMax)
	}
	workers := o.cfg.Roster.Workers()
	audits, _ := roster.CallWorkers(ctx, o.cfg.Roster, workers, repair.MethodAudit, req.Token)
	for _, w := range workers {
		a, ok := audits[w.GetId()]
		out = append(out, admin.NodeAudit{Node: w.GetName(), Done: a.Done, Bytes: a.Bytes, Problem: a.Problem, Unreachable: !ok})
	}
	return out, nil
}

// audit lists the nodes of all cells. A cell that does not respond stands for its nodes.
func (a allCells) audit(ctx context.Context, req admin.AuditRequest) (out []admin.NodeAudit, err error) {
	for _, r := range callAllCells(ctx, a.o, admin.MethodAudit, req) {
		if wire.CodeOf(r.err) == wire.Code_BAD_REQUEST {
			return nil, r.err
		}
		out = append(out, r.resp...)
		if r.err != nil {
			out = append(out, admin.NodeAudit{Node: fmt.Sprint("cell ", r.cell.GetName()), Unreachable: true})
		}
	}
	return out, nil
}
