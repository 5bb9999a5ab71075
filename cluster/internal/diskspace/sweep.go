package diskspace

import (
	"context"
	"log/slog"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// erasuresPerDeadline is how many erasures begin within the limit erase-within, the time for which deleted data may
	// stay on disk (P10). Data that is deleted just after an erasure has begun thus waits half that time for the next
	// erasure, which has the other half to finish.
	erasuresPerDeadline = 2
	// erasureSpareDivisor protects the stored replies and pushes of sessions that have ended recently, which clients
	// may still ask for. A scheduled erasure spares them if they are younger than the limit erase-within divided by
	// this number: 3 hours with the default of 24. With that default they expire by themselves before then.
	erasureSpareDivisor = 8
	// erasureCheckEvery is how often the Sweeper and each Reclaimer check whether they have work to do for an erasure.
	erasureCheckEvery = time.Second
	// sweepDelay is how long the Sweeper waits before it starts to remove stored replies and pushes. Meanwhile,
	// requests that were in flight still get their replies and listeners their pushes, and streams delete the messages
	// that they have delivered.
	sweepDelay = 2 * time.Second
	// sweepPause is the pause between two SweepErasure commands, so that a sweep does not crowd out other writes.
	sweepPause = 10 * time.Millisecond
)

// Proposer is what a Sweeper needs of the Raft log.
type Proposer interface {
	// ProposeWait commits commands, and returns one result for each.
	ProposeWait(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error)
	// LogTimeUS returns the present log time, in microseconds.
	LogTimeUS() uint64
}

// Sweeper does the leader's part of each erasure of deleted data. It begins an erasure when one is due, and then runs
// its sweep: a series of commands that remove the remaining copies of deleted data, such as stored replies, from the
// replicated state. [Reclaimer] explains the whole mechanism.
type Sweeper struct {
	log    Proposer
	view   func(func(*state.Reader))
	clock  env.Clock
	logger *slog.Logger
}

// NewSweeper returns a Sweeper. The function view gives it access to this node's replica.
func NewSweeper(log Proposer, view func(func(*state.Reader)), clock env.Clock, logger *slog.Logger) *Sweeper {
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

// advance completes the sweep of an unfinished erasure, which a former leader or an operator may have begun. If there
// is no such erasure and the next one is due, advance begins that erasure and completes its sweep.
func (d *Sweeper) advance(ctx context.Context) error {
	var e *wire.Erasure
	var deadline time.Duration
	var level uint32
	d.view(func(st *state.Reader) { e, deadline, level = st.Erasure(), st.EraseWithin(), st.FeatureLevel() })
	switch {
	case level == 0: // the cluster is not initialised yet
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

// sweep proposes SweepErasure commands, each of which removes a bounded number of rows, until the erasure's sweep is
// complete or a newer erasure has replaced it. The argument begun identifies the erasure: it is the log position of its
// BeginErasure command.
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

// isErasureOverdue reports whether a node may hold deleted data for longer than the limit erase-within allows. That is
// so if an erasure began more than half the limit ago, and either its sweep or this node's part is unfinished. The
// argument erased is the log index up to which deleted data has left the node's files.
func isErasureOverdue(st *state.Reader, erased uint64) bool {
	e := st.Erasure()
	isLate := func(begunUS uint64) bool {
		return st.TimeUS() > begunUS+uint64(st.EraseWithin().Microseconds())/erasuresPerDeadline
	}
	return e.GetSwept() != e.GetBegun() && isLate(e.GetBegunUs()) || erased < e.GetSweptIndex() && isLate(e.GetSweptUs())
}
