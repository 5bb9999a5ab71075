package archive

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Cut says how to get one state of one cell.
type Cut struct {
	Chain    *Chain
	Base     File
	Segments []File
	// Until is the last index to apply, or else the time of the last entry to apply.
	Until Moment
	// Sum is the state.BackupPart.Sum that the state must have, if HasSum is set.
	Sum    uint64
	HasSum bool
	// asked is the time by an operator's clock for which the cut was planned, or zero.
	asked time.Time
}

// Bytes returns the size of the cut's files.
func (c Cut) Bytes() int64 { return c.Base.Bytes + sizeOf(c.Segments) }

// cut returns the cut for a moment within the interval.
func (v Interval) cut(until Moment) Cut {
	isAfter := func(f File) bool {
		if until.Index != 0 {
			return f.Last > until.Index
		}
		return f.Time.After(until.Time)
	}
	c := Cut{Chain: v.Chain, Base: v.Start(), Until: until}
	for _, base := range v.Bases {
		if !isAfter(base) {
			c.Base = base
		}
	}
	for _, s := range v.Segments {
		if s.Last <= c.Base.Last || until.Index == c.Base.Last {
			continue
		}
		c.Segments = append(c.Segments, s)
		if isAfter(s) || s.Last == until.Index {
			break
		}
	}
	return c
}

// history holds all that can be restored of one cell, across its recoveries.
type history struct {
	cell      string
	intervals []Interval // oldest first
	// points holds, for each interval, the files whose names have a sum.
	points [][]File
	// lacksEnd is set if the cell is known to have uploaded entries after the last interval.
	lacksEnd bool
}

func (c *Cluster) historyOf(cell string) *history {
	h := &history{cell: cell}
	for _, chain := range c.Chains {
		if chain.ID.Cell != cell {
			continue
		}
		intervals, reached := chain.Intervals(), uint64(0)
		if len(intervals) > 0 {
			reached = intervals[len(intervals)-1].End().Last
		}
		h.intervals = append(h.intervals, intervals...)
		h.lacksEnd = len(chain.SegmentsAfter(reached)) > 0 || chain.lacksEnd()
	}
	for _, v := range h.intervals {
		points := slices.DeleteFunc(slices.Concat(v.Bases, v.Segments), func(f File) bool { return !f.HasSum })
		slices.SortStableFunc(points, func(a, b File) int { return cmp.Compare(a.Last, b.Last) })
		h.points = append(h.points, points)
	}
	return h
}

// find returns the number of the last interval that had begun at a time, or -1.
func (h *history) find(at time.Time) int {
	return sort.Search(len(h.intervals), func(i int) bool { return h.intervals[i].Start().Time.After(at) }) - 1
}

// until returns the moment at which the replay of an interval stops for a time. That is its end, if the cell was idle since.
func (v Interval) until(at time.Time) Moment {
	if at.Before(v.End().Time) {
		return Moment{Time: at}
	}
	return Moment{Index: v.End().Last}
}

// checkNoGap fails if entries of the cell are known to be missing at a time. A missing end cannot be known.
func (h *history) checkNoGap(at time.Time) error {
	i := h.find(at)
	switch {
	case i >= 0 && !at.After(h.intervals[i].End().Time):
		return nil
	case i < len(h.intervals)-1:
		return h.errOutside(FormatTime(at))
	case h.lacksEnd:
		return h.errLacksEnd()
	}
	return nil
}

func (h *history) errLacksEnd() error {
	if len(h.intervals) == 0 {
		return wire.Errorf(wire.Code_SNAPSHOT_BAD, "cell %s has no base", h.cell)
	}
	end := h.intervals[len(h.intervals)-1].End()
	return wire.Errorf(
		wire.Code_SNAPSHOT_BAD,
		"a segment is missing or cut short: cell %s lacks the entries after index %d, and has no later base. "+
			"Put the file back, or restore what is before it with --at %s",
		h.cell,
		end.Last,
		FormatTime(end.Time),
	)
}

func (h *history) errOutside(moment string) error {
	var spans []string
	for _, v := range h.intervals {
		spans = append(
			spans,
			fmt.Sprintf(
				"from %s to %s (index %d to %d)",
				FormatTime(v.Start().Time),
				FormatTime(v.End().Time),
				v.Start().Last,
				v.End().Last,
			),
		)
	}
	return wire.Errorf(
		wire.Code_BAD_REQUEST,
		"the archive cannot restore %s. Of cell %s it has the moments %s",
		moment,
		h.cell,
		cmp.Or(strings.Join(spans, ", and "), "none"),
	)
}
