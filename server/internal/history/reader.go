package history

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/internal/measure/histogram"
	"github.com/baton-cluster/baton/internal/measure/meter"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// The defaults and limits that package admin documents.
const (
	windowDefault   = 5 * time.Minute
	sinceDefault    = 10 * time.Minute
	sinceMax        = 365 * 24 * time.Hour
	sessionsDefault = 10
	sessionsMax     = 100
)

var callExcerpt = peer.Method[excerptRequest, excerpt]{Name: "node.history", ServedBy: peer.AnyNode, HasOptions: true}

var measures = map[string]meter.Measure{admin.ByCalls: meter.ByCalls, admin.ByTime: meter.ByTime, admin.ByBytes: meter.ByBytes}

// Reader merges the histories of the nodes of this node's cell.
type Reader struct {
	local  *History
	roster *roster.Roster
	nodes  func() []*wire.WorkerRow
}

// NewReader returns a Reader, and serves local to the Readers of other nodes.
func NewReader(local *History, nodes *roster.Roster, services *peer.Services) *Reader {
	r := &Reader{local, nodes, nodes.Workers}
	callExcerpt.Register(services, r.readExcerpt)
	return r
}

// OfAllCells returns a Reader that merges the histories of the nodes of all cells.
func (r *Reader) OfAllCells() *Reader { return &Reader{r.local, r.roster, r.roster.WorkersOfAllCells} }

// readExcerpt returns this node's excerpt. With several cells it adds the owners, which the caller may not know.
func (r *Reader) readExcerpt(_ context.Context, req excerptRequest) (excerpt, error) {
	e, err := r.local.readExcerpt(req)
	var hasCells bool
	r.roster.View(func(st *state.Reader) { hasCells = st.Cells().Enabled() })
	if hasCells && !req.Events {
		e.Owners = map[string]string{}
		for id := range e.Load.Sessions {
			e.Owners[id] = r.ownerName(id)
		}
	}
	return e, err
}

// collectExcerpts returns the excerpts of the nodes that respond, and the names of the other nodes.
func (r *Reader) collectExcerpts(ctx context.Context, req excerptRequest) (_ []excerpt, unreachable []string) {
	byID, unreachable := roster.CallWorkers(ctx, r.roster, r.nodes(), callExcerpt, req)
	slices.Sort(unreachable)
	return slices.SortedFunc(maps.Values(byID), func(a, b excerpt) int { return cmp.Compare(a.Node, b.Node) }), unreachable
}

// Top implements admin.MethodTop.
func (r *Reader) Top(ctx context.Context, req admin.TopRequest) (admin.Top, error) {
	by, ok := measures[cmp.Or(req.By, admin.ByCalls)]
	switch {
	case !ok:
		return admin.Top{}, wire.Errorf(wire.Code_BAD_REQUEST, "sessions are ordered by calls, time or bytes, not by %q", req.By)
	case req.WindowUS < 0 || req.WindowUS > admin.TopWindowMax.Microseconds():
		return admin.Top{}, wire.Errorf(wire.Code_BAD_REQUEST, "the window must be positive and at most %v", admin.TopWindowMax)
	case req.Limit < 0 || req.Limit > sessionsMax:
		return admin.Top{}, wire.Errorf(wire.Code_BAD_REQUEST, "the limit must be 1 to %d", sessionsMax)
	case req.Steps < 0 || req.Steps > admin.TopStepsMax:
		return admin.Top{}, wire.Errorf(wire.Code_BAD_REQUEST, "the timeline has at most %d steps", admin.TopStepsMax)
	}
	part := excerptRequest{Since: cmp.Or(time.Duration(req.WindowUS)*time.Microsecond, windowDefault), Steps: req.Steps}
	excerpts, unreachable := r.collectExcerpts(ctx, part)
	top := admin.Top{Sessions: []admin.SessionLoad{}, Timeline: mergeTimelines(excerpts, part), Unreachable: unreachable}
	var load meter.Load
	for _, e := range excerpts {
		load.Add(e.Load)
		top.WindowUS = max(top.WindowUS, e.Covered.Microseconds())
	}
	for _, id := range load.Hottest(by, cmp.Or(req.Limit, sessionsDefault)) {
		s, owner := load.Sessions[id], r.ownerName(id)
		for _, e := range excerpts {
			owner = cmp.Or(owner, e.Owners[id])
		}
		top.Sessions = append(
			top.Sessions,
			admin.SessionLoad{Session: id, Node: owner, Calls: s.Calls, HandlerUS: s.Time.Microseconds(), Bytes: s.Bytes},
		)
	}
	top.Methods = listMethods(load)
	top.Refusals = load.Refusals
	return top, nil
}

// ownerName returns the name of a session's owner, "(asleep)", or "" if the session has ended.
func (r *Reader) ownerName(session string) (name string) {
	r.roster.View(func(st *state.Reader) {
		if sum, ok := st.Session(session); sum.Asleep {
			name = "(asleep)"
		} else if ok {
			name = st.Worker(sum.Owner.GetWorker()).GetName()
		}
	})
	return name
}

// listMethods returns the statistics of all methods, slowest first.
func listMethods(load meter.Load) []admin.MethodStats {
	list := []admin.MethodStats{}
	for method, l := range load.Methods {
		stats := admin.MethodStats{
			Method:    method.Name,
			Kind:      method.Kind,
			Calls:     l.Times.Count(),
			Codes:     l.Errors,
			TotalUS:   l.Times.Sum.Microseconds(),
			LatencyUS: QuantilesOf(l.Times),
		}
		for _, n := range l.Errors {
			stats.Errors += n
		}
		list = append(list, stats)
	}
	slices.SortFunc(list, func(a, b admin.MethodStats) int {
		return cmp.Or(cmp.Compare(b.LatencyUS.P99, a.LatencyUS.P99), cmp.Compare(a.Method, b.Method), cmp.Compare(a.Kind, b.Kind))
	})
	return list
}

// QuantilesOf summarizes a histogram for the admin API.
func QuantilesOf(d histogram.Durations) admin.Quantiles {
	return admin.Quantiles{P50: d.Quantile(0.5).Microseconds(), P99: d.Quantile(0.99).Microseconds(), Max: d.Max.Microseconds()}
}

// Report implements admin.MethodReport.
func (r *Reader) Report(ctx context.Context, req admin.ReportRequest) (admin.Report, error) {
	if req.SinceUS < 0 || req.SinceUS > sinceMax.Microseconds() {
		return admin.Report{}, wire.Errorf(wire.Code_BAD_REQUEST, "the period must be positive and at most a year")
	}
	since := cmp.Or(time.Duration(req.SinceUS)*time.Microsecond, sinceDefault)
	excerpts, unreachable := r.collectExcerpts(ctx, excerptRequest{Since: since, Events: true})
	report := mergeReport(excerpts)
	report.To, report.Unreachable = r.local.now(), unreachable
	report.From = report.To.Add(-since)
	report.Outages = mergeOutages(excerpts, r.nodesByCell(), report.To)
	return report, nil
}

// nodesByCell returns the names of the Reader's nodes by the name of their cell, which is empty in a cluster without cells.
func (r *Reader) nodesByCell() map[string][]string {
	nodes, cells := r.nodes(), map[string][]string{}
	r.roster.View(func(st *state.Reader) {
		cellOf := map[string]string{}
		for _, other := range st.Cells().Others() {
			for _, w := range other.GetWorkers() {
				cellOf[w.GetId()] = other.GetName()
			}
		}
		for _, w := range nodes {
			cell := cmp.Or(cellOf[w.GetId()], st.Cells().Own().GetName())
			cells[cell] = append(cells[cell], w.GetName())
		}
	})
	return cells
}

// mergeReport returns the report of the excerpts, without its period.
func mergeReport(excerpts []excerpt) admin.Report {
	report := admin.Report{
		Restarts:  []admin.Restart{},
		Failovers: mergeFailovers(excerpts),
		CutOff:    mergeCutOffs(excerpts),
		Pauses:    mergePauses(excerpts),
	}
	var load meter.Load
	var all meter.Disruptions
	for _, e := range excerpts {
		load.Add(e.Load)
		all.Add(e.Disruptions)
		report.Restarts = append(report.Restarts, e.Restarts...)
		if e.Truncated {
			report.Truncated = append(report.Truncated, e.Node)
		}
	}
	slices.SortStableFunc(report.Restarts, func(a, b admin.Restart) int { return a.StartedAt.Compare(b.StartedAt) })
	report.Moves = admin.MoveSummary{Moved: all.Moved, Failed: all.MovesFailed, PauseUS: QuantilesOf(all.MovePauses)}
	for _, n := range all.CutOffCounts {
		report.CutOffTotal += int(n)
	}
	report.Paused, report.PauseUS = all.ClientPauses.Count(), QuantilesOf(all.ClientPauses)
	if len(report.Pauses) > 0 {
		report.WorstPause = &report.Pauses[0]
	}
	methods := listMethods(load)
	for _, m := range methods {
		report.Calls += m.Calls
	}
	report.Errors = slices.DeleteFunc(methods, func(m admin.MethodStats) bool { return m.Errors == 0 })
	slices.SortStableFunc(report.Errors, func(a, b admin.MethodStats) int { return cmp.Compare(b.Errors, a.Errors) })
	return report
}

func mergeCutOffs(excerpts []excerpt) []admin.CutOffCall {
	list := []admin.CutOffCall{}
	for _, e := range excerpts {
		for _, c := range e.Disruptions.CutOffs {
			list = append(list, admin.CutOffCall{
				At:       c.At.UTC(),
				Node:     e.Node,
				Session:  c.Session,
				Identity: c.Identity,
				Method:   c.Method.Name,
				Kind:     c.Method.Kind,
				RanUS:    c.Ran.Microseconds(),
				Why:      c.Why,
			})
		}
	}
	slices.SortStableFunc(list, func(a, b admin.CutOffCall) int { return a.At.Compare(b.At) })
	return latest(list, admin.ReportListMax)
}

// mergePauses returns the longest pauses, at most one for each user.
func mergePauses(excerpts []excerpt) []admin.ClientPause {
	var all meter.Disruptions
	nodes := map[meter.Pause]string{}
	for _, e := range excerpts {
		all.Add(meter.Disruptions{Pauses: e.Disruptions.Pauses})
		for _, p := range e.Disruptions.Pauses {
			nodes[p] = e.Node
		}
	}
	list := []admin.ClientPause{}
	for _, p := range all.Pauses {
		list = append(
			list,
			admin.ClientPause{At: p.At.UTC(), Node: nodes[p], Session: p.Session, Identity: p.Identity, PauseUS: p.Took.Microseconds()},
		)
	}
	return list
}
