package archive

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Plan says how to get one state of all cells, in which each slot is in exactly one cell.
type Plan struct {
	// Time gives the same plan again. It is zero if the plan is for an index.
	Time time.Time
	// IsEarlier is set if a handoff of slots forces a cell to an earlier moment than was asked for.
	IsEarlier bool
	Cuts      []Cut // the first cell's comes first
	// EarlyEnds lists the cells whose chains end before the moment.
	EarlyEnds []EarlyEnd
	// isStranded is set if the cells disagree at the wanted moment although no handoff explains that; see CheckWhole.
	isStranded bool
}

// EarlyEnd is the end of a cell's chain. The archive cannot tell a cell that was idle from then on from one whose uploads
// have failed.
type EarlyEnd struct {
	Cell string
	Time time.Time
}

// addCut adds the cut of an interval, in a plan for a time.
func (p *Plan) addCut(v Interval, cut Cut, wanted time.Time) {
	p.Cuts = append(p.Cuts, cut)
	if end := v.End().Time; end.Before(wanted) {
		p.EarlyEnds = append(p.EarlyEnds, EarlyEnd{cut.Chain.ID.Cell, end})
	}
}

// Find returns the cut of a cell.
func (p Plan) Find(cell string) (Cut, bool) {
	i := slices.IndexFunc(p.Cuts, func(c Cut) bool { return c.Chain.ID.Cell == cell })
	if i < 0 {
		return Cut{}, false
	}
	return p.Cuts[i], true
}

// PlanCell returns the plan for one cell, whatever the state of the other cells. It fails with BAD_REQUEST if the moment is
// outside the archive or in a Doubt, and with SNAPSHOT_BAD if a segment is missing.
func (c *Cluster) PlanCell(cell string, at Moment) (Plan, error) {
	h := c.historyOf(cell)
	if len(h.intervals) == 0 {
		return Plan{}, wire.Errorf(
			wire.Code_UNKNOWN_CELL,
			"the archive has no base of cell %s: `baton snapshot list` prints the cells",
			cell,
		)
	}
	if at.Index != 0 {
		for _, v := range slices.Backward(h.intervals) {
			if v.Start().Last <= at.Index && at.Index <= v.End().Last {
				return Plan{Cuts: []Cut{v.cut(at)}}, nil
			}
		}
		return Plan{}, h.errOutside(fmt.Sprint("index ", at.Index))
	}
	when, err := c.resolveTime(h, at.Time)
	if err == nil {
		err = h.checkNoGap(c.timeToCheck(at.Time))
	}
	err = cmp.Or(c.CheckTime(cell, at.clockTime()), err)
	if err != nil {
		return Plan{}, err
	}
	v := h.intervals[h.find(when)]
	p := Plan{Time: when}
	p.addCut(v, v.cut(v.until(when)), when)
	p.Cuts[0].asked = at.clockTime()
	return p, nil
}

// CutThrough returns the files with which to replay all log entries of a cell after the given index: a base from that
// index or before, and the segments up to the first gap or the chain's end.
// isWhole is set if no gap follows the index. The index 0 stands for the cell's oldest base. It fails with BAD_REQUEST if
// the index is outside the archive.
func (c *Cluster) CutThrough(cell string, index uint64) (cut Cut, isWhole bool, err error) {
	h := c.historyOf(cell)
	for i, v := range slices.Backward(h.intervals) {
		if index == 0 && i == 0 || v.Start().Last <= index && index <= v.End().Last {
			cut = v.cut(Moment{Index: max(index, v.Start().Last)})
			cut.Segments = slices.DeleteFunc(slices.Clone(v.Segments), func(f File) bool { return f.Last <= cut.Base.Last })
			cut.Until = Moment{Index: v.End().Last}
			return cut, i == len(h.intervals)-1 && !h.lacksEnd, nil
		}
	}
	return Cut{}, false, h.errOutside(fmt.Sprint("index ", index))
}

// resolveTime returns the time of a restore, which is the archive's end for the zero time. h must have begun by then.
func (c *Cluster) resolveTime(h *history, at time.Time) (time.Time, error) {
	if len(h.intervals) == 0 {
		return at, h.errLacksEnd()
	}
	if at.IsZero() {
		at = c.End
	}
	if at.After(c.End) || h.find(at) < 0 {
		return at, h.errOutside(FormatTime(at))
	}
	return at, nil
}

// timeToCheck returns the time at which a restore must find no gap. The newest state lies behind all files.
func (c *Cluster) timeToCheck(at time.Time) time.Time {
	if at.IsZero() {
		return c.End.Add(time.Nanosecond)
	}
	return at
}

// PlanAll returns the plan for all cells. Each cell stops at the moment, or at its own end. If slots were moving then, the
// plan steps back until the cells agree. It fails like PlanCell, and with BAD_REQUEST for an index of several cells.
func (c *Cluster) PlanAll(at Moment) (Plan, error) {
	var histories []*history
	for _, cell := range c.Cells() {
		histories = append(histories, c.historyOf(cell))
	}
	if at.Index != 0 {
		if len(histories) > 1 {
			return Plan{}, wire.Errorf(
				wire.Code_BAD_REQUEST,
				"each cell has its own indexes: name a time, or for a session also its cell with --from-cell",
			)
		}
		return c.PlanCell(wire.FirstCellName, at)
	}
	wanted, err := c.resolveTime(histories[0], at.Time)
	if err = cmp.Or(c.CheckTime("", at.clockTime()), err); err != nil {
		return Plan{}, err
	}
	for _, h := range histories {
		if h.find(wanted) < 0 { // the cell is younger, or else the sums show that it is missing
			continue
		}
		if err := h.checkNoGap(c.timeToCheck(at.Time)); err != nil {
			return Plan{}, err
		}
	}
	for _, when := range timesUpTo(histories, wanted) {
		if stops := completeStops(histories, when); stops != nil {
			p := planOf(stops, when, wanted)
			p.isStranded = when.Before(wanted) && (len(histories) == 1 || haveSettled(histories, wanted))
			for i := range p.Cuts {
				p.Cuts[i].asked = at.clockTime()
			}
			return p, nil
		}
	}
	if i := slices.IndexFunc(histories, func(h *history) bool { return h.find(wanted) < 0 }); i >= 0 {
		return Plan{}, histories[i].errOutside(FormatTime(wanted))
	}
	return Plan{}, wire.Errorf(
		wire.Code_SNAPSHOT_BAD,
		"up to %s, the archive has no moment of all cells: all cells must write to the same target. "+
			"`baton snapshot list` prints the cells",
		FormatTime(wanted),
	)
}

// settledFiles is how many files a cell writes after the last change of any sum, until the other side of that change is overdue.
const settledFiles = 2

// haveSettled reports whether slots had stopped moving well before a time.
func haveSettled(histories []*history, at time.Time) bool {
	var changed time.Time
	for _, h := range histories {
		points := slices.Concat(h.points...)
		for i := 1; i < len(points) && !points[i-1].Time.After(at); i++ {
			if points[i].Sum != points[i-1].Sum && points[i].Time.After(changed) {
				changed = points[i].Time
			}
		}
	}
	isOutside := func(f File) bool { return !f.Time.After(changed) || f.Time.After(at) }
	return slices.ContainsFunc(histories, func(h *history) bool {
		return len(slices.DeleteFunc(slices.Concat(h.points...), isOutside)) >= settledFiles
	})
}

// CheckWhole returns SNAPSHOT_BAD if the plan has stepped back because the other side of a handoff is not in the archive. Such a
// step may span days, so the operator must name the earlier moment.
func (p Plan) CheckWhole() error {
	if !p.isStranded {
		return nil
	}
	return wire.Errorf(
		wire.Code_SNAPSHOT_BAD,
		"the cells do not agree on their slots at that moment: the files of a cell are missing, or a handoff was stuck. "+
			"The last moment at which they agree is %s: to go back so far, name it with --at",
		FormatTime(p.Time),
	)
}

// timesUpTo returns the times that a plan tries: the wanted one, and then those of the files before it.
func timesUpTo(histories []*history, wanted time.Time) []time.Time {
	times := []time.Time{wanted}
	for _, h := range histories {
		for _, f := range slices.Concat(h.points...) {
			if f.Time.Before(wanted) {
				times = append(times, f.Time)
			}
		}
	}
	slices.SortFunc(times, func(a, b time.Time) int { return b.Compare(a) })
	return times
}

// stop is a moment of one cell whose sum is known.
type stop struct {
	interval Interval
	until    Moment
	sum      uint64
	// isEarlier is set if the sum changed around the time, so that the stop is at the file before it.
	isEarlier bool
}

// stopAt returns the last stop up to a time.
func (h *history) stopAt(at time.Time) (stop, bool) {
	i := h.find(at)
	if i < 0 || len(h.points[i]) == 0 {
		return stop{}, false
	}
	v, points := h.intervals[i], h.points[i]
	next := max(sort.Search(len(points), func(i int) bool { return points[i].Time.After(at) }), 1)
	if !at.Before(v.End().Time) { // the search is wrong if the times of earlier files go back
		next = len(points)
	}
	before := points[next-1]
	if next < len(points) && points[next].Sum == before.Sum {
		return stop{v, v.until(at), before.Sum, false}, true
	}
	return stop{v, Moment{Index: before.Last}, before.Sum, before.Last != v.End().Last && before.Time.Before(at)}, true
}

// completeStops returns the stops of the cells at a time if their sums cancel, and otherwise nil. The chain of a removed cell
// stays in the archive, and the names do not tell it from that of an idle cell. But the others outlast it. So the chains
// that have ended are left out one after the other, from the earliest end on.
func completeStops(histories []*history, at time.Time) []stop {
	var stops []stop
	var total uint64
	for i, h := range histories {
		s, ok := h.stopAt(at)
		switch {
		case ok:
			stops = append(stops, s)
			total += s.sum
		case i == 0:
			return nil
		}
	}
	slices.SortStableFunc(stops[1:], func(a, b stop) int { return a.interval.End().Time.Compare(b.interval.End().Time) })
	hasEnded := func(s stop) bool { return !s.interval.End().Time.After(at) }
	for total != 0 && len(stops) > 1 && hasEnded(stops[1]) {
		left := 1 + max(slices.IndexFunc(stops[1:], func(s stop) bool { return hasEnded(s) && s.sum == total }), 0)
		total -= stops[left].sum
		stops = slices.Delete(stops, left, left+1)
	}
	if total != 0 {
		return nil
	}
	return stops
}

func planOf(stops []stop, when, wanted time.Time) Plan {
	p := Plan{Time: when, IsEarlier: when.Before(wanted)}
	for _, s := range stops {
		cut := s.interval.cut(s.until)
		cut.Sum, cut.HasSum = s.sum, true
		p.addCut(s.interval, cut, wanted)
		p.IsEarlier = p.IsEarlier || s.isEarlier
	}
	return p
}
