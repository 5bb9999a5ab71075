package operator

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/wire"
)

// This file runs the steps of several restores in one request. Each step has the outcome that it would have by itself.

func checkRestoreSteps(req admin.RestoreSteps) error {
	isMalformed := func(s admin.RestoreStep) bool { return (s.Begin == nil) == (s.End == nil) }
	if len(req.Steps) > admin.RestoreStepsMax || slices.ContainsFunc(req.Steps, isMalformed) {
		return wire.Errorf(wire.Code_BAD_REQUEST, "send up to %d steps, each with either begin or end", admin.RestoreStepsMax)
	}
	return nil
}

func setFailure(res *admin.RestoreResult, err error) {
	if err != nil {
		res.Code, res.Message = wire.CodeOf(err), wire.AsError(err).Message
	}
}

// many commits the steps of this cell in one proposal.
func (r restores) many(ctx context.Context, req admin.RestoreSteps) ([]admin.RestoreResult, error) {
	if err := checkRestoreSteps(req); err != nil {
		return nil, err
	}
	out, counts := make([]admin.RestoreResult, len(req.Steps)), make([]int, len(req.Steps))
	var all []*wire.Command
	for i, step := range req.Steps {
		cmds, err := r.prepare(step, req.By)
		if err = cmp.Or(api.CheckSessionID(step.Session()), err); err == nil {
			all, counts[i] = append(all, cmds...), len(cmds)
		}
		setFailure(&out[i], err)
	}
	if len(all) == 0 {
		return out, nil
	}
	results, err := r.cfg.Group.ProposeWait(ctx, all...)
	if err != nil {
		return nil, err
	}
	for i, step := range req.Steps {
		if counts[i] == 0 {
			continue
		}
		res, err := lastResult(step.Session(), results[:counts[i]])
		results = results[counts[i]:]
		if err == nil && step.Begin != nil {
			out[i].Ref = r.refOf(step.Begin, res)
		} else if err == nil {
			out[i].Restored, err = r.confirmEnd(ctx, step.End, res)
		}
		setFailure(&out[i], err)
	}
	return out, nil
}

func (r restores) prepare(step admin.RestoreStep, by string) ([]*wire.Command, error) {
	if step.Begin != nil {
		return r.prepareBegin(step.Begin)
	}
	step.End.By = by
	return prepareEnd(step.End)
}

// restoreMany gives each cell its steps. Those of a session that has just moved get OTHER_CELL.
func (a allCells) restoreMany(ctx context.Context, req admin.RestoreSteps) ([]admin.RestoreResult, error) {
	if err := checkRestoreSteps(req); err != nil {
		return nil, err
	}
	byCell := map[uint32][]int{}
	for i, step := range req.Steps {
		cell, _ := a.o.cells.ofSession(step.Session())
		byCell[cell] = append(byCell[cell], i)
	}
	out := make([]admin.RestoreResult, len(req.Steps))
	var cells sync.WaitGroup
	for cell, indexes := range byCell {
		cells.Go(func() {
			part := admin.RestoreSteps{By: req.By}
			for _, i := range indexes {
				part.Steps = append(part.Steps, req.Steps[i])
			}
			results, err := callCell(ctx, a.o, cell, admin.MethodRestoreMany, part)
			for n, i := range indexes {
				setFailure(&out[i], err)
				if err == nil {
					out[i] = results[n]
				}
			}
		})
	}
	cells.Wait()
	return out, nil
}

// auditedSteps is what the audit log shows of several steps.
func auditedSteps(req *admin.RestoreSteps) map[string]any {
	begun, ended, overwrites := []any{}, []any{}, false
	for _, step := range req.Steps {
		if step.Begin != nil {
			begun = append(begun, step.Session())
			overwrites = overwrites || step.Begin.Overwrite
		} else {
			ended = append(ended, step.Session())
		}
	}
	return map[string]any{"begin": map[string]any{"id": begun, "overwrite": overwrites}, "end": map[string]any{"id": ended}}
}
