package recovery

import (
	"cmp"
	"context"

	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/cluster/offline"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// replayed describes what replayArchive has read.
type replayed struct {
	archive.Plan
	archive.Reached
	Cluster     string
	TakenBack   []string
	Withdrawals []Withdrawal
}

// replayArchive does the work of RestoreAt.
func replayArchive(ctx context.Context, c NewCluster, from Moment, last lastStep) (out replayed, err error) {
	cut, err := c.plan(ctx, from, &out)
	if err != nil {
		return out, err
	}
	err = c.restore(ctx, last, func(draft *offline.Draft, chosen *store.LaterAccess) (err error) {
		done, total := int64(0), cut.Bytes()
		if !c.Empty {
			total += cut.BytesAfter()
		}
		r := archive.Reader{Target: from.Target, Keys: c.BackupKeys, OnRead: func(bytes int64) error {
			done += bytes
			if from.OnProgress != nil {
				from.OnProgress(min(done, total), total)
			}
			return draft.Explain(nil)
		}}
		if c.Empty {
			other := store.NewOutline()
			out.Reached = archive.Reached{Cell: c.Cell, Time: cut.Base.Time}
			if err := r.LoadBase(ctx, cut.Base, other); err != nil {
				return err
			}
			return draft.Store().BecomeEmptyCell(other, c.Cell)
		}
		if out.Reached, err = r.Replay(ctx, cut, draft.FSM()); err != nil {
			return err
		}
		later := r.ReadLaterAccess(ctx, cut.Chain, draft.Store().Reader)
		out.TakenBack = later.TakenBack
		*chosen, out.Withdrawals, err = from.chooseLaterAccess(later, c.ClusterID == "")
		return err
	})
	return out, err
}

// plan sets the cluster and the plan of out, and returns the cut of the cell to restore. A cell that returns into its own
// cluster need not agree with the others, which have gone on.
func (c NewCluster) plan(ctx context.Context, from Moment, out *replayed) (archive.Cut, error) {
	chains, err := archive.List(ctx, from.Target, archive.NamePrefix)
	if err != nil {
		return archive.Cut{}, err
	}
	choice := archive.Choice{Required: from.FromCluster, Preferred: c.ClusterID, RequiredChains: from.FromChains}
	if c.ClusterID != "" && cmp.Or(from.FromCluster, c.ClusterID) == c.ClusterID {
		choice.Cell = cmp.Or(c.Cell, wire.FirstCellName)
	}
	source, err := archive.Choose(archive.Clusters(chains), choice)
	if err != nil {
		return archive.Cut{}, err
	}
	out.Cluster = source.ID
	cell, at := cmp.Or(c.Cell, wire.FirstCellName), archive.Moment{Time: from.Time, Index: from.Index}
	switch {
	case c.Empty:
		return source.NewestBase(), nil
	case source.ID == c.ClusterID:
		out.Plan, err = source.PlanCell(cell, at)
	default:
		at.IsOfPlan = c.ClusterID != "" // the restore of the first cell has chosen the time
		out.Plan, err = source.PlanAll(at)
		err = cmp.Or(err, out.Plan.CheckWhole())
	}
	cut, found := out.Plan.Find(cell)
	if err == nil && !found {
		err = wire.Errorf(
			wire.Code_UNKNOWN_CELL,
			"the archive does not have cell %s at %s: use another moment, or --empty",
			cell,
			archive.FormatTime(out.Plan.Time),
		)
	}
	return cut, err
}
