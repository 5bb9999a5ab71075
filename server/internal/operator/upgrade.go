package operator

import (
	"context"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/internal/wire"
)

// Levels raises the feature level of this node's cell. *cluster.Levels implements it.
type Levels interface {
	Check(context.Context) (cluster.Readiness, error)
	Complete(context.Context) error
}

// cellReadiness is cluster.Readiness on the wire. A leader of level 6 sends only the levels.
type cellReadiness struct {
	admin.Upgrade
	HasBegun bool `json:"has_begun,omitempty"`
	// Obstacle and Why are the code and the message of Readiness.Obstacle.
	Obstacle wire.Code `json:"obstacle,omitempty"`
	Why      string    `json:"why,omitempty"`
}

// The two steps of MethodFinalizeUpgrade in one cell.
var (
	methodCheckUpgrade    = admin.Method[struct{}, cellReadiness]{Path: "/check-upgrade", Access: admin.Inspects, Leader: true}
	methodCompleteUpgrade = admin.Method[struct{}, struct{}]{Path: "/complete-upgrade", Access: admin.Changes, Leader: true}
)

// upgrades finalizes an upgrade in all cells.
type upgrades struct{ o *Operator }

func addUpgradeRoutes(o *Operator) {
	u := upgrades{o}
	addCellMethod(o, methodCheckUpgrade, u.checkCell)
	addCellMethod(o, methodCompleteUpgrade, u.completeCell)
	addRouteVia(o, admin.MethodFinalizeUpgrade, u.finalize, u.finalize)
}

func (u upgrades) checkCell(ctx context.Context, _ struct{}) (cellReadiness, error) {
	r, err := u.o.cfg.Levels.Check(ctx)
	resp := cellReadiness{Upgrade: admin.Upgrade{From: r.From, To: r.To}, HasBegun: r.HasBegun}
	if r.Obstacle != nil {
		resp.Obstacle, resp.Why = r.Obstacle.Code, r.Obstacle.Message
	}
	return resp, err
}

// completeCell raises the level of this node's cell, and waits until each node that responds has applied that.
func (u upgrades) completeCell(ctx context.Context, req struct{}) (struct{}, error) {
	err := u.o.cfg.Levels.Complete(ctx)
	if err == nil {
		roster.CallWorkers(ctx, u.o.cfg.Roster, u.o.cfg.Roster.Workers(), callCatchUp, req)
	}
	return req, err
}

// finalize changes no cell unless all are ready, and no setting would fail. Neither stops an upgrade that has begun.
func (u upgrades) finalize(ctx context.Context, req struct{}) (admin.Upgrade, error) {
	cells := callAllCells(ctx, u.o, methodCheckUpgrade, req)
	levels, err := combineLevels(cells)
	if err != nil {
		return admin.Upgrade{}, err
	}
	hasBegun := slices.ContainsFunc(cells, func(r cellResult[cellReadiness]) bool { return r.resp.HasBegun })
	if isPartlyFinal := hasBegun && levels.From < levels.To; !isPartlyFinal {
		if err := findObstacle(cells); err != nil || levels.From == levels.To {
			return levels, err
		}
		if err := u.checkSettings(ctx, levels.From); err != nil {
			return levels, err
		}
	}
	for _, r := range callAllCells(ctx, u.o, methodCompleteUpgrade, req) {
		if r.err != nil {
			e := errorOfCell(r.cell, len(cells), r.err)
			return levels, wire.Errorf(e.Code, "the upgrade may be partly final, so run the command again: %s", e.Message)
		}
	}
	return levels, nil
}

// checkSettings returns CONDITION_FAILED if a setting would fail above the given feature level.
func (u upgrades) checkSettings(ctx context.Context, level uint32) error {
	problems, err := u.o.cfg.UpgradeRules.Check(ctx, NewViewer(u.o), level)
	if err != nil || len(problems) == 0 {
		return err
	}
	var lines []string
	for _, p := range problems {
		lines = append(lines, p.String())
	}
	return wire.Errorf(wire.Code_CONDITION_FAILED, "settings would fail after the upgrade: %s", strings.Join(lines, "; "))
}

// combineLevels returns the lowest level of the cells, and that of their build. It fails with the first error of a cell,
// or with WRONG_VERSION if the cells' builds have different levels.
func combineLevels(cells []cellResult[cellReadiness]) (admin.Upgrade, error) {
	first := cells[0]
	all := first.resp.Upgrade
	for _, r := range cells {
		switch {
		case r.err != nil:
			return admin.Upgrade{}, errorOfCell(r.cell, len(cells), r.err)
		case r.resp.To != all.To:
			return admin.Upgrade{}, wire.Errorf(
				wire.Code_WRONG_VERSION,
				"cell %s runs a build of feature level %d, and cell %s of level %d: upgrade all nodes",
				first.cell.GetName(),
				all.To,
				r.cell.GetName(),
				r.resp.To,
			)
		}
		all.From = min(all.From, r.resp.From)
	}
	return all, nil
}

func findObstacle(cells []cellResult[cellReadiness]) error {
	for _, r := range cells {
		if r.resp.Obstacle != wire.Code_OK {
			return errorOfCell(r.cell, len(cells), &wire.Error{Code: r.resp.Obstacle, Message: r.resp.Why})
		}
	}
	return nil
}

// errorOfCell names the cell in its error, if the cluster has several.
func errorOfCell(cell *wire.CellMember, cellCount int, err error) *wire.Error {
	e := wire.AsError(err)
	if cellCount == 1 {
		return e
	}
	return wire.Errorf(e.Code, "cell %s cannot be finalized: %s", cell.GetName(), e.Message)
}
