package archive

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// Verified describes an interval whose replay has had each hash that the cluster recorded.
type Verified struct {
	Chain     string    `json:"chain"`
	From      time.Time `json:"from"`
	FromIndex uint64    `json:"from_index"`
	Reached
	Bases    int `json:"bases"`
	Segments int `json:"segments"`
	// FollowsGap is set if the entries before the interval are missing, and the cluster has reported that.
	FollowsGap bool `json:"follows_gap,omitempty"`
}

// Verify replays each interval of a cluster, and calls report with it. It compares the hash at the end of each segment,
// and at each further base. It fails with SNAPSHOT_BAD if a segment is missing that the cluster believes to have stored, or
// if the newest moment cannot be restored.
func (r *Reader) Verify(ctx context.Context, c *Cluster, report func(Verified)) error {
	for _, chain := range c.Chains {
		intervals := chain.Intervals()
		for i, v := range intervals {
			err := r.WithScratch(func(r *Reader, state *fsm.FSM) error {
				if err := r.LoadBase(ctx, v.Start(), state.Store()); err != nil {
					return err
				}
				followsGap, err := checkGapBefore(intervals[:i+1], state.Store())
				if err != nil {
					return err
				}
				reached, err := r.verifyInterval(ctx, v, state)
				if err == nil {
					report(Verified{chain.ID.String(), v.Start().Time, v.Start().Last, reached, len(v.Bases), len(v.Segments), followsGap})
				}
				return err
			})
			if err != nil {
				return err
			}
		}
	}
	_, err := c.PlanAll(Moment{})
	return err
}

// checkGapBefore examines the entries that are missing before the last of the intervals, whose first base has the state base.
// That state tells from where on the cluster has shipped its log.
func checkGapBefore(intervals []Interval, base *store.Store) (isReported bool, err error) {
	if len(intervals) == 1 {
		return false, nil
	}
	end, start := intervals[len(intervals)-2].End(), intervals[len(intervals)-1].Start()
	switch progress := base.Archive(); {
	case progress.GetStart() > end.Last:
		return true, nil
	case progress.GetIndex() <= end.Last && len(intervals[0].Chain.SegmentsAfter(end.Last)) == 0: // the base has overtaken the segments
		return false, nil
	}
	return false, wire.Errorf(
		wire.Code_SNAPSHOT_BAD,
		"a segment is missing after %s, so the moments from %s to %s cannot be restored: put that file back",
		end.Name(),
		FormatTime(end.Time),
		FormatTime(start.Time),
	)
}

// verifyInterval replays an interval, whose first base state has loaded.
func (r *Reader) verifyInterval(ctx context.Context, v Interval, state *fsm.FSM) (Reached, error) {
	p, bases := replayer{state: state, time: v.Start().Time}, v.Bases[1:]
	err := r.eachSegment(ctx, v.Segments, func(f File, s *fsm.Segment) (bool, error) {
		for ; len(bases) > 0 && bases[0].Last <= f.Last; bases = bases[1:] {
			if _, err := p.apply(f, s, Moment{Index: bases[0].Last}); err != nil {
				return false, err
			}
			if err := r.compareBase(ctx, bases[0], state.Store()); err != nil {
				return false, err
			}
		}
		return p.apply(f, s, Moment{})
	})
	return p.reached(), err
}

func (r *Reader) compareBase(ctx context.Context, f File, replayed *store.Store) error {
	base := store.NewOutline()
	if err := r.LoadBase(ctx, f, base); err != nil {
		return err
	}
	if base.Hash() != replayed.Hash() {
		return wire.Errorf(
			wire.Code_SNAPSHOT_BAD,
			"%s has the hash %016x, but the replay up to it has %016x",
			f.Name(),
			base.Hash(),
			replayed.Hash(),
		)
	}
	return nil
}
