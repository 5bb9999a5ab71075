package archive

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// Doubt is a range of times that name no certain state of a cell, because the cell was down, or its clocks have stepped.
// From is the last time before the range. To is zero if the range has not ended.
type Doubt struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to,omitzero"`
}

func (d Doubt) contains(at time.Time) bool {
	return at.After(d.From) && (d.To.IsZero() || !at.After(d.To))
}

func (d Doubt) String() string {
	if d.To.IsZero() {
		return "after " + FormatTime(d.From)
	}
	return fmt.Sprintf("between %s and %s", FormatTime(d.From), FormatTime(d.To))
}

func closedDoubts(m *wire.ArchiveManifest) (doubts []Doubt) {
	for _, d := range m.GetClock().GetDoubts() {
		doubts = append(doubts, Doubt{From: TimeOf(d.FromUnixUs), To: TimeOf(d.ToUnixUs)})
	}
	return doubts
}

func allDoubts(m *wire.ArchiveManifest) []Doubt {
	doubts := closedDoubts(m)
	if open := m.GetClock().GetOpen(); open != nil {
		doubts = append(doubts, Doubt{From: TimeOf(open.FromUnixUs)})
	}
	return doubts
}

// Doubts returns the doubts of the chain's manifest, and those that the times of its segments show. Those times can go
// back only where a new manifest begins, as after a pause.
func (c *Chain) Doubts() []Doubt {
	doubts := allDoubts(c.Manifest)
	for i := 1; i < len(c.Segments); i++ {
		before, after := c.Segments[i-1].Time, c.Segments[i].Time
		if !after.Before(before) || state.AreClose(before.UnixMicro(), after.UnixMicro()) {
			continue
		}
		d := Doubt{From: after, To: before}
		for _, earlier := range slices.Backward(c.Segments[:i]) { // the clocks may have been ahead since
			if earlier.Time.Before(after) {
				d.From = earlier.Time
				break
			}
		}
		doubts = append(doubts, d)
	}
	return doubts
}

// CheckTime returns BAD_REQUEST if a time names no certain state of a cell. The empty name means all cells.
func (c *Cluster) CheckTime(cell string, at time.Time) error {
	for _, chain := range c.Chains {
		if cell != "" && chain.ID.Cell != cell {
			continue
		}
		if err := checkDoubts(chain.ID.Cell, chain.Doubts(), at); err != nil {
			return err
		}
	}
	return nil
}

func checkDoubts(cell string, doubts []Doubt, at time.Time) error {
	for _, d := range doubts {
		if d.contains(at) {
			return wire.Errorf(
				wire.Code_BAD_REQUEST,
				"the archive cannot restore %s: cell %s was down or its clocks have stepped, so the times %v name no certain state. "+
					"Name an earlier or a later time, or a log index, or leave out --at for the newest state",
				FormatTime(at),
				cell,
				d,
			)
		}
	}
	return nil
}

// checkTimeOfReplay repeats CheckTime with the manifest of a replayed state, because the target's copy may be lost or
// old. The state's open doubt counts only if no later copy says how it has ended.
func (r *Reader) checkTimeOfReplay(ctx context.Context, cut Cut, replayed *wire.ArchiveManifest) error {
	doubts := closedDoubts(replayed)
	if replayed.GetVersion() > cut.Chain.Manifest.GetVersion() {
		doubts = allDoubts(replayed)
	}
	err := checkDoubts(cut.Chain.ID.Cell, doubts, cut.asked)
	if err != nil || cut.asked.IsZero() || cut.Chain.Manifest != nil || len(closedDoubts(replayed)) == 0 {
		return err
	}
	return r.checkTimeOfNewestState(ctx, cut)
}

// checkTimeOfNewestState replays the chain's newest state, and repeats CheckTime with its manifest. If the clocks were set
// forward by mistake and later set back, only a manifest written after that shows that the times in between were wrong.
func (r *Reader) checkTimeOfNewestState(ctx context.Context, cut Cut) error {
	intervals := cut.Chain.Intervals()
	last := intervals[len(intervals)-1]
	return r.WithScratch(func(r *Reader, newest *fsm.FSM) error {
		_, err := r.Replay(ctx, last.cut(Moment{Index: last.End().Last}), newest)
		switch {
		case wire.CodeOf(err) == wire.Code_SNAPSHOT_BAD: // damage after the moment must not prevent its restore
			return nil
		case err != nil:
			return err
		}
		return checkDoubts(cut.Chain.ID.Cell, allDoubts(newest.Store().Archive().GetManifest()), cut.asked)
	})
}
