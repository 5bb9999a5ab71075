package app

import (
	"context"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	// reportEvery is how often a node compares its apps with its row, also without a change. It is also the least
	// time between two reports, so that an app that reconnects without end cannot fill the log.
	reportEvery   = 250 * time.Millisecond
	reportTimeout = 5 * time.Second
)

// prefixesOf returns the prefixes of the session ids that the selected apps serve, as in a wire.WorkerRow.
func prefixesOf(conns []*conn, selects func(*conn) bool) (prefixes []string) {
	for _, c := range conns {
		if selects(c) {
			prefixes = append(prefixes, c.serves...)
		}
	}
	return wire.ReducePrefixes(prefixes)
}

// isDependable reports whether sessions should be on this node for the sake of c's app. An app that is blocked is silent at
// all nodes, so that its sessions have no better place, and stay.
func (c *conn) isDependable() bool {
	return !c.leaving.Load() && !c.pulse.isSilent() && c.process.hasSteadyLink()
}

// AwaitedPrefixes returns the prefixes of the sessions whose requests have found no app, as long as none is connected. It
// complements store.Reader.MissingApps, which knows only the apps that have been there since the last restore or recovery.
func (p *Pool) AwaitedPrefixes() (prefixes []string) {
	if len(p.connections()) > 0 {
		return nil
	}
	p.cfg.View(func(st *store.Reader) {
		for _, session := range p.postponedFor.Select(func(id string) bool { return st.Header(id) != nil && !st.HasHadApp(id) && st.HasAppToken(id) }) {
			typ, _ := typeOf(session)
			prefixes = append(prefixes, typ+":")
		}
	})
	return slices.Compact(prefixes)
}

func (p *Pool) noteChange() {
	p.version.Add(1)
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

// Report keeps the log informed of the sessions for which this node has a dependable app, until ctx ends. self returns
// the worker's present incarnation.
func (p *Pool) Report(
	ctx context.Context,
	self func() *wire.Owner,
	propose func(context.Context, ...*wire.Command) ([]*wire.Result, error),
) {
	for changed := p.changed; ; {
		select {
		case <-changed:
		case <-time.After(reportEvery):
		case <-ctx.Done():
			return
		}
		conns, isCurrent := slices.DeleteFunc(slices.Clone(p.connections()), func(c *conn) bool { return !c.isDependable() }), false
		report := &wire.ReportApps{
			Owner:          self(),
			Prefixes:       prefixesOf(conns, func(*conn) bool { return true }),
			ExpiryPrefixes: expiryPrefixesOf(conns),
		}
		p.cfg.View(func(st *store.Reader) {
			isCurrent = !st.IsValidOwner(report.Owner) || store.ReportsNothingNew(report, st.Worker(report.Owner.GetWorker()))
		})
		changed = p.changed
		if !isCurrent {
			call, cancel := context.WithTimeout(ctx, reportTimeout)
			_, _ = propose(call, &wire.Command{Kind: &wire.Command_ReportApps{ReportApps: report}}) // or in the next round
			cancel()
			changed = nil
		}
	}
}
