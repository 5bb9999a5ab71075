package app

import (
	"context"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// reportEvery is how often a node checks that the log's record of its apps is up to date, even if no app has
	// connected or disconnected. It is also the least time between two reports to the log, so that an app that
	// reconnects endlessly cannot fill the log.
	reportEvery   = 250 * time.Millisecond
	reportTimeout = 5 * time.Second
)

// prefixesOf returns the prefixes of the session ids, such as "cart:", that are served by the apps for which the
// callback selects returns true. The result is sorted, and omits a prefix that a shorter prefix covers.
func prefixesOf(conns []*conn, selects func(*conn) bool) (prefixes []string) {
	for _, c := range conns {
		if selects(c) {
			prefixes = append(prefixes, c.serves...)
		}
	}
	return wire.ReducePrefixes(prefixes)
}

// isDependable reports whether the node should list this app in its report to the log, which attracts the app's
// sessions to this node. The app must not be leaving, must answer pings, and must have a reliable link. If a handler
// blocks an app, all nodes drop the app from their reports, so no node is better than another and the sessions stay
// where they are.
func (c *conn) isDependable() bool {
	return !c.leaving.Load() && !c.pulse.isSilent() && c.process.hasSteadyLink()
}

// AwaitedPrefixes returns the id prefixes, such as "cart:", of the sessions whose recent requests have waited for an
// app that the cluster has no record of. It returns nil while any app is connected to this node. It complements
// state.Reader.MissingApps, which knows only the apps that have been connected since the last restore or recovery.
func (p *Pool) AwaitedPrefixes() (prefixes []string) {
	if len(p.connections()) > 0 {
		return nil
	}
	p.cfg.View(func(st *state.Reader) {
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

// Report keeps the log's record up to date of the session ids for which this node has a working app, so that sessions
// are placed on nodes that can serve them. It runs until ctx ends. The callback self returns the worker's present
// incarnation, and the callback propose commits a report.
func (p *Pool) Report(
	ctx context.Context,
	self func() *wire.Owner,
	propose func(context.Context, ...*wire.Command) ([]*wire.Result, error),
) {
	for changed := p.changed; ; {
		if _, err := env.SleepUnlessWoken(ctx, p.cfg.Clock, reportEvery, changed); err != nil {
			return
		}
		conns, isCurrent := slices.DeleteFunc(slices.Clone(p.connections()), func(c *conn) bool { return !c.isDependable() }), false
		report := &wire.ReportApps{
			Owner:          self(),
			Prefixes:       prefixesOf(conns, func(*conn) bool { return true }),
			ExpiryPrefixes: expiryPrefixesOf(conns),
		}
		p.cfg.View(func(st *state.Reader) {
			isCurrent = !st.IsValidOwner(report.Owner) || state.ReportsNothingNew(report, st.Worker(report.Owner.GetWorker()))
		})
		changed = p.changed
		if !isCurrent {
			call, cancel := context.WithTimeout(ctx, reportTimeout)
			_, _ = propose(call, &wire.Command{Kind: &wire.Command_ReportApps{ReportApps: report}}) // the next round retries
			cancel()
			changed = nil // wait for reportEvery before the next report
		}
	}
}
