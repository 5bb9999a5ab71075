package history

import (
	"cmp"
	"slices"
	"time"

	"github.com/baton-cluster/baton/admin"
)

// A node without a leader cannot tell whether its cell has none, or whether it is cut off. So each node records only its
// own gaps: the times in which it knew no leader, or did not run. An outage is a gap that all nodes of a cell share.

// outageMin is the length of the shortest outage. An ordinary election takes less.
const outageMin = 2 * time.Second

// period is a span of time. To is endless while it lasts.
type period struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

var endless = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// writeVacancies writes the vacancies that have ended since its last call. h.mu is held.
func (h *History) writeVacancies() {
	for _, v := range h.cfg.Vacancies() {
		if v.Ended.After(h.vacanciesUntil) {
			h.vacanciesUntil = v.Ended
			h.writeGap(v.Began, v.Ended)
		}
	}
}

// writeGap writes a gap that has ended. h.mu is held.
func (h *History) writeGap(from, to time.Time) {
	h.checkError(h.events.append(to, event{Gap: &period{from.UTC(), to.UTC()}}))
}

// leaderlessSince returns when the present vacancy began, or the zero time.
func (h *History) leaderlessSince() time.Time {
	if list := h.cfg.Vacancies(); len(list) > 0 && list[len(list)-1].Ended.IsZero() {
		return list[len(list)-1].Began.UTC()
	}
	return time.Time{}
}

// presentGaps returns the gap that still lasts, if there is one. h.mu is held.
func (h *History) presentGaps() ([]period, error) {
	if h.began.IsZero() { // the node has not served since its former process ended
		at, last, err := h.load.last()
		return []period{{cmp.Or(last.LeaderlessSince, at), endless}}, err
	}
	if since := h.leaderlessSince(); !since.IsZero() {
		return []period{{since, endless}}, nil
	}
	return nil, nil
}

// allGaps returns the gaps of a node with the times before its starts, sorted and disjoint.
func (e excerpt) allGaps() (joined []period) {
	list := slices.Clone(e.Gaps)
	for _, r := range e.Restarts {
		list = append(list, period{r.StoppedAt, r.StartedAt})
	}
	slices.SortFunc(list, func(a, b period) int { return a.From.Compare(b.From) })
	for _, p := range list {
		if n := len(joined); n == 0 || p.From.After(joined[n-1].To) {
			joined = append(joined, p)
		} else if p.To.After(joined[n-1].To) {
			joined[n-1].To = p.To
		}
	}
	return joined
}

// intersect returns the times that two sorted lists of disjoint periods share.
func intersect(a, b []period) (shared []period) {
	for len(a) > 0 && len(b) > 0 {
		if a[0].To.After(b[0].To) {
			a, b = b, a
		}
		if p := (period{slices.MaxFunc([]time.Time{a[0].From, b[0].From}, time.Time.Compare), a[0].To}); p.From.Before(p.To) {
			shared = append(shared, p)
		}
		a = a[1:]
	}
	return shared
}

// mergeOutages returns the outages of all cells. cells has the names of each cell's nodes, by the cell's name.
func mergeOutages(excerpts []excerpt, cells map[string][]string, now time.Time) []admin.Outage {
	list := []admin.Outage{}
	for cell, nodes := range cells {
		ofCell := slices.DeleteFunc(slices.Clone(excerpts), func(e excerpt) bool { return !slices.Contains(nodes, e.Node) })
		for _, p := range sharedGaps(ofCell, len(nodes)) {
			outage := admin.Outage{Cell: cell, At: p.From, Ongoing: p.To.Equal(endless)}
			if outage.Ongoing {
				p.To = now
			}
			if took := p.To.Sub(p.From); took >= outageMin {
				outage.TookUS = took.Microseconds()
				list = append(list, outage)
			}
		}
	}
	slices.SortFunc(list, func(a, b admin.Outage) int { return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Cell, b.Cell)) })
	return list
}

// sharedGaps returns the times in which no node of a cell had a leader. excerpts are from those of its nodes that respond.
// The other nodes may have served meanwhile, and so may nodes that record no gaps. So half of all nodes must confirm a time.
func sharedGaps(excerpts []excerpt, nodes int) []period {
	shared := []period{{To: endless}}
	gaps := make([][]period, len(excerpts))
	for i, e := range excerpts {
		gaps[i] = e.allGaps()
		if e.RecordsGaps {
			shared = intersect(shared, gaps[i])
		}
	}
	return slices.DeleteFunc(shared, func(p period) bool {
		confirmations := 0
		if p.To.Equal(endless) {
			confirmations = nodes - len(excerpts)
		}
		for _, list := range gaps {
			if len(list) > 0 && list[0].From.IsZero() { // the time before a node's first start confirms nothing
				list = list[1:]
			}
			if len(intersect([]period{p}, list)) > 0 {
				confirmations++
			}
		}
		return p.From.IsZero() || 2*confirmations < nodes
	})
}
