package operator

import (
	"context"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/internal/wire"
)

// Levels raises the feature level of this node's cell. *cluster.Levels implements it.
type Levels interface {
	Check(context.Context) (from, to uint32, err error)
	Finalize(context.Context) (from, to uint32, err error)
}

// methodCheckUpgrade returns the result that MethodFinalizeUpgrade would have in a cell, and changes nothing.
var methodCheckUpgrade = admin.Method[struct{}, admin.Upgrade]{Path: "/check-upgrade", Access: admin.Inspects, Leader: true}

func addUpgradeRoutes(o *Operator) {
	serve := func(step func(context.Context) (from, to uint32, err error)) handler[struct{}, admin.Upgrade] {
		return func(ctx context.Context, _ struct{}) (u admin.Upgrade, err error) {
			u.From, u.To, err = step(ctx)
			return u, err
		}
	}
	addCellMethod(o, methodCheckUpgrade, serve(o.cfg.Levels.Check))
	addRouteVia(
		o,
		admin.MethodFinalizeUpgrade,
		serve(o.finalizeUpgrade),
		func(ctx context.Context, req struct{}) (admin.Upgrade, error) {
			if u, err := combineUpgrades(callAllCells(ctx, o, methodCheckUpgrade, req)); err != nil || u.From == u.To {
				return u, err
			}
			u, err := combineUpgrades(callAllCells(ctx, o, admin.MethodFinalizeUpgrade, req))
			if err != nil {
				err = wire.Errorf(wire.CodeOf(err), "the upgrade is partly final, so run the command again: %s", wire.AsError(err).Message)
			}
			return u, err
		},
	)
}

// finalizeUpgrade raises the level of this node's cell, and waits until each node that responds has applied that.
func (o *Operator) finalizeUpgrade(ctx context.Context) (from, to uint32, err error) {
	from, to, err = o.cfg.Levels.Finalize(ctx)
	if err == nil {
		roster.CallWorkers(ctx, o.cfg.Roster, o.cfg.Roster.Workers(), callCatchUp, struct{}{})
	}
	return from, to, err
}

// combineUpgrades returns the first error of a cell, or WRONG_VERSION if the cells' builds have different levels.
func combineUpgrades(results []cellResult[admin.Upgrade]) (admin.Upgrade, error) {
	first := results[0]
	all := first.resp
	for _, r := range results {
		name := r.cell.GetName()
		switch {
		case r.err != nil:
			return admin.Upgrade{}, wire.Errorf(wire.CodeOf(r.err), "cell %s cannot be finalized: %s", name, wire.AsError(r.err).Message)
		case r.resp.To != all.To:
			return admin.Upgrade{}, wire.Errorf(
				wire.Code_WRONG_VERSION,
				"cell %s runs a build of feature level %d, and cell %s of level %d: upgrade all nodes",
				first.cell.GetName(),
				all.To,
				name,
				r.resp.To,
			)
		}
		all.From = min(all.From, r.resp.From)
	}
	return all, nil
}
