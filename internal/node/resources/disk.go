package resources

import (
	"context"
	"log/slog"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	diskCheckEvery = 500 * time.Millisecond
	reportTimeout  = 5 * time.Second
)

// DiskWatch keeps the log informed whether this node's free disk is below its reserve. All nodes of a cell store the
// same data, so the store then refuses growth on every path, whichever node proposes it. All fields are required.
type DiskWatch struct {
	Reserve uint64
	Free    func() (uint64, error)
	Self    func() *wire.Owner // the worker's present incarnation
	View    func(func(*store.Reader))
	Propose func(context.Context, ...*wire.Command) ([]*wire.Result, error)
	Clock   env.Clock
	Log     *slog.Logger
}

// Run watches the disk until ctx ends.
func (w *DiskWatch) Run(ctx context.Context) {
	for low := false; ctx.Err() == nil; _ = env.Sleep(ctx, w.Clock, diskCheckEvery) {
		if free, err := w.Free(); err == nil {
			low = w.isLow(free, low)
		}
		self, reported := w.Self(), false
		if w.View(func(s *store.Reader) { reported = s.HasLowDisk(self.GetWorker()) }); low != reported {
			call, cancel := context.WithTimeout(ctx, reportTimeout)
			_, _ = w.Propose(call, &wire.Command{Kind: &wire.Command_ReportDisk{ReportDisk: &wire.ReportDisk{Owner: self, Low: low}}}) // or in the next round
			cancel()
		}
	}
}

// isLow ends a shortage only well above the reserve, because compactions make the free space swing.
func (w *DiskWatch) isLow(free uint64, wasLow bool) bool {
	switch {
	case !wasLow && free < w.Reserve:
		w.Log.Error("the disk is nearly full, so sessions cannot grow: enlarge it, or close sessions", "free_bytes", free, "reserve_bytes", w.Reserve)
		return true
	case wasLow && free >= w.Reserve+w.Reserve/4:
		w.Log.Info("the disk has room again", "free_bytes", free)
		return false
	}
	return wasLow
}
