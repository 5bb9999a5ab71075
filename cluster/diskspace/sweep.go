package diskspace

import (
	"context"
	"log/slog"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// An erasure begins twice within the cluster's deadline (P10). So data that is deleted just after one has begun waits for
// half the deadline, and the next erasure has the other half to finish.
const (
	erasuresPerDeadline = 2
	// A scheduled erasure spares the replies and pushes of ended sessions for this part of the deadline. With the default
	// deadline they have expired by then.
	erasureSpareDivisor = 8
	// erasureCheckEvery is how often the leader and each Reclaimer look for an erasure.
	erasureCheckEvery = time.Second
	// sweepDelay is the time between the beginning of an erasure and its sweep. The requests that were in flight get their
	// replies meanwhile, and listeners their pushes.
	sweepDelay = 2 * time.Second
	// sweepPause is the pause between two steps of a sweep, during which the log serves only others.
	sweepPause = 10 * time.Millisecond
)

// Proposer is what a Sweeper needs of the log.
type Proposer interface {
	// ProposeWait commits commands, and returns one result for each.
	ProposeWait(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error)
	// LogTimeUS returns the present log time, in microseconds.
	LogTimeUS() uint64
}

// Sweeper runs on the leader. It begins the scheduled erasures, and proposes the steps of each sweep.
type Sweeper struct {
	log    Proposer
	view   func(func(*store.Reader))
	clock  env.Clock
	logger *slog.Logger
}

// NewSweeper returns a Sweeper. The function view gives it access to this node's replica.
func NewSweeper(log Proposer, view func(func(*store.Reader)), clock env.Clock, logger *slog.Logger) *Sweeper {
	return &Sweeper{log, view, clock, logger}
}

// Run drives the erasures until ctx ends, which must happen when this node stops leading.
func (d *Sweeper) Run(ctx context.Context) {
	for env.Sleep(ctx, d.clock, erasureCheckEvery) == nil {
		if err := d.advance(ctx); err != nil && ctx.Err() == nil {
			d.logger.Warn("the erasure of deleted data is delayed", "err", err)
		}
	}
}

// advance begins an erasure if one is due, and completes its sweep.
func (d *Sweeper) advance(ctx context.Context) error {
	var e *wire.Erasure
	var deadline time.Duration
	var level uint32
	d.view(func(st *store.Reader) { e, deadline, level = st.Erasure(), st.EraseWithin(), st.FeatureLevel() })
	switch {
	case level < 2:
		return nil
	case e.GetSwept() != e.GetBegun():
		return d.sweep(ctx, e.GetBegun())
	case d.log.LogTimeUS() < e.GetBegunUs()+uint64(deadline.Microseconds())/erasuresPerDeadline:
		return nil
	}
	begin := &wire.BeginErasure{SpareUs: uint64(deadline.Microseconds()) / erasureSpareDivisor}
	res, err := d.log.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_BeginErasure{BeginErasure: begin}})
	if err != nil {
		return err
	}
	return d.sweep(ctx, res[0].GetPosition())
}

// sweep returns when the sweep of an erasure has ended, or a newer erasure has taken its place.
func (d *Sweeper) sweep(ctx context.Context, begun uint64) error {
	for pause := sweepDelay; ; pause = sweepPause {
		if err := env.Sleep(ctx, d.clock, pause); err != nil {
			return err
		}
		res, err := d.log.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_SweepErasure{SweepErasure: &wire.SweepErasure{Begun: begun}}})
		if err != nil || res[0].GetDuplicate() || res[0].GetCode() != wire.Code_OK {
			return err
		}
	}
}

// isErasureOverdue reports whether data may have stayed beyond the deadline on a node whose files are erased up to an index.
func isErasureOverdue(st *store.Reader, erased uint64) bool {
	e := st.Erasure()
	isLate := func(begunUS uint64) bool {
		return st.TimeUS() > begunUS+uint64(st.EraseWithin().Microseconds())/erasuresPerDeadline
	}
	return e.GetSwept() != e.GetBegun() && isLate(e.GetBegunUs()) || erased < e.GetSweptIndex() && isLate(e.GetSweptUs())
}
