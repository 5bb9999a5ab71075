package worker

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// The target's side of a move from another cell. The migration is in that cell's log, so the target sends the
// pivot there, and then commits the import in its own log; see internal/leader/cells/DESIGN.md.

// SourceCells reaches the cells from which sessions arrive.
type SourceCells interface {
	// Export commits a pivot in the source's cell. A repeat gets the same outcome.
	Export(ctx context.Context, cell uint32, pivot *wire.CommitPivot) (*wire.ExportResp, error)
	// Migration returns a migration of that cell, or UNKNOWN_MIGRATION if it ended long ago.
	Migration(ctx context.Context, cell uint32, id uint64) (*wire.Migration, error)
}

const (
	// foreignPollEvery is how often the target reads the phase of a foreign migration that has not been decided.
	foreignPollEvery = 250 * time.Millisecond
	// exportRetryMin is the first pause before an export is repeated. A refused export is repeated for
	// exportRefusalMax, because the session's messages may be about to leave its cell.
	exportRetryMin   = 2 * time.Millisecond
	exportRefusalMax = 100 * time.Millisecond
)

// foreignMove is a migration from another cell.
type foreignMove struct {
	t    *Target
	in   *incoming
	cell uint32
}

// watch rejects the migration when the source's cell has decided it without this node, or stays silent.
func (f foreignMove) watch() {
	w := f.t.w
	for heard := w.cfg.Clock.Now(); env.Sleep(w.ctx, w.cfg.Clock, foreignPollEvery) == nil && !f.in.isClosed(); {
		ctx, cancel := context.WithTimeout(w.ctx, transferTimeout)
		m, err := w.cfg.SourceCells.Migration(ctx, f.cell, f.in.m.GetId())
		cancel()
		switch {
		case err == nil && m.GetPhase() == wire.Phase_PHASE_BEGUN:
			heard = w.cfg.Clock.Now()
		case f.in.hasPivotInFlight():
		case err == nil, wire.CodeOf(err) == wire.Code_UNKNOWN_MIGRATION, w.cfg.Clock.Now()-heard > transferTimeout:
			f.t.rejectIncoming(f.in, wire.Code_MIGRATION_ENDED)
		}
	}
}

// export commits the pivot in the source's cell. After an error the session may be exported nevertheless. That
// cell's leader then imports it without an owner.
func (f foreignMove) export(pivot *wire.CommitPivot) (*wire.ExportResp, error) {
	w := f.t.w
	ctx, cancel := context.WithTimeout(w.ctx, transferTimeout)
	defer cancel()
	began := w.cfg.Clock.Now()
	for pause := exportRetryMin; ; pause = min(2*pause, resumePause) {
		resp, err := w.cfg.SourceCells.Export(ctx, f.cell, pivot)
		again := err != nil && wire.CodeOf(err).Retryable() ||
			resp.GetResult().GetCode() == wire.Code_RETRY && w.cfg.Clock.Now()-began < exportRefusalMax
		if !again || env.Sleep(ctx, w.cfg.Clock, pause) != nil {
			return resp, err
		}
	}
}
