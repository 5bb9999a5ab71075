package autobackup

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/backup"
)

// With several cells, the leader of each cell writes its own file, so a cell that is down stops no other. The files
// with the same time form a set. The leaders need no messages to take their snapshots together: a set is due when the
// wall clock passes a multiple of the interval. A late leader adds its file to the newest set. If slots have moved
// between the snapshots of a set, which the names show, all leaders begin another set at the next multiple of setStep.

// setStep is the time between two listings while the newest set is incomplete.
const setStep = 10 * time.Second

// backUpCellIfDue is backUpIfDue for a cell. list holds the cluster's backups, and cells the names of all cells.
func (s *Scheduler) backUpCellIfDue(ctx, term context.Context, list []backup.Info, cell string, cells []string) (time.Duration, error) {
	now, step := s.cfg.Wall(), min(s.cfg.Every, setStep)
	list = slices.DeleteFunc(list, func(b backup.Info) bool { return b.Time.After(now.Add(skewMax)) })
	sets := backup.Sets(list)
	s.reportMissingCells(sets, cells, now)
	var newest backup.Set
	if len(sets) > 0 {
		newest = sets[len(sets)-1]
	}
	due := now.Truncate(s.cfg.Every).Truncate(time.Second)
	at := slices.MaxFunc([]time.Time{due, now.Truncate(step).Truncate(time.Second)}, time.Time.Compare)
	switch missing := missingCells(newest, cells); {
	case !slices.Contains(cells, cell): // it has been removed
		return s.cfg.Every, nil
	case newest == nil || newest[0].Cell == "" || newest[0].Time.Before(due):
	case slices.Contains(missing, cell):
		at = newest[0].Time
	case newest.IsComplete() && len(missing) == 0:
		return s.untilMultiple(s.cfg.Every), nil
	case len(missing) > 0 || !at.After(newest[0].Time):
		return s.untilMultiple(step), nil
	default:
		s.cfg.Log.Info("the backup is repeated, because slots have moved between the snapshots of the cells")
	}
	written, err := s.writeBackup(ctx, backup.Info{Time: at, Cell: cell})
	if err != nil {
		return 0, err
	}
	s.reportRemoval(term, s.remove(ctx, s.oldFilesOfCell(list, written, cells)))
	return s.untilMultiple(step), nil
}

// untilMultiple returns the time until the wall clock passes the next multiple of d.
func (s *Scheduler) untilMultiple(d time.Duration) time.Duration {
	now := s.cfg.Wall()
	return now.Truncate(d).Add(d).Sub(now)
}

func missingCells(set backup.Set, cells []string) []string {
	return slices.DeleteFunc(slices.Clone(cells), func(cell string) bool {
		_, found := set.Find(cell)
		return found
	})
}

// reportMissingCells counts a failure for each set that lacks cells although they have had time, unless a later set
// is complete. It keeps the error for the status.
func (s *Scheduler) reportMissingCells(sets []backup.Set, cells []string, now time.Time) {
	s.incomplete = ""
	for _, set := range slices.Backward(sets) {
		missing, at := missingCells(set, cells), set[0].Time
		if set.IsComplete() {
			return
		}
		if len(missing) == 0 || now.Sub(at) < min(s.cfg.Every, s.cfg.Timeout) {
			continue
		}
		s.incomplete = fmt.Sprintf(
			"the backup of %s lacks the cells %s: they must run, and write to the same target",
			at.Format(time.RFC3339),
			strings.Join(missing, ", "),
		)
		if at.After(s.reported) {
			s.reported = at
			s.updateStatus(func(st *admin.BackupStatus) { st.Failures++ })
			s.cfg.Log.Error("the backup failed", "err", s.incomplete)
		}
		return
	}
}

// oldFilesOfCell returns the cell's files that exceed Keep now that written is complete. The first cell also gets the
// equally old files of removed cells. The newest complete set always remains.
func (s *Scheduler) oldFilesOfCell(list []backup.Info, written backup.Info, cells []string) []backup.Info {
	isFirst, complete := written.Cell == wire.FirstCellName, newestComplete(list)
	isOwn := func(b backup.Info) bool { return b.Cell == written.Cell || b.Cell == "" && isFirst }
	own := append(
		slices.DeleteFunc(slices.Clone(list), func(b backup.Info) bool { return !isOwn(b) || !b.Time.Before(written.Time) }),
		written,
	)
	if s.cfg.Keep < 0 || len(own) <= s.cfg.Keep {
		return nil
	}
	keptFrom := own[len(own)-max(s.cfg.Keep, 1)].Time
	return slices.DeleteFunc(slices.Clone(list), func(b backup.Info) bool {
		return !b.Time.Before(keptFrom) || slices.Contains(complete, b) || !isOwn(b) && (!isFirst || slices.Contains(cells, b.Cell))
	})
}

// newestComplete returns the newest complete backup among those of one cluster, or nil.
func newestComplete(list []backup.Info) backup.Set {
	for _, set := range slices.Backward(backup.Sets(list)) {
		if set.IsComplete() {
			return set
		}
	}
	return nil
}
