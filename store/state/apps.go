package state

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// Each worker reports the prefixes of the session ids that its connected apps serve. A session should be owned by a
// worker that has an app for it, unless no active worker has one. The reports always lag a little, so they guide the
// choice of owners, but no command is refused because of them.

func isActive(w *wire.WorkerRow) bool { return w.GetState() == wire.WorkerState_WORKER_STATE_ACTIVE }

// LacksApp reports whether w has no app for a session, although an active worker of this cell has one.
func (r *Reader) LacksApp(w *wire.WorkerRow, session string) bool {
	if w.HasApp(session) {
		return false
	}
	for other := range Workers.All(r) {
		if isActive(other) && other.HasApp(session) {
			return true
		}
	}
	return false
}

// AppsOfActive returns the sorted prefixes for which any of the active workers has an app.
func AppsOfActive(workers []*wire.WorkerRow) (prefixes []string) {
	for _, w := range workers {
		if isActive(w) {
			prefixes = append(prefixes, w.GetApps()...)
		}
	}
	return wire.ReducePrefixes(prefixes)
}

// workersOfAllCells returns the workers of this cell, followed by those of the other cells as far as this cell knows
// them.
func (r *Reader) workersOfAllCells() []*wire.WorkerRow {
	workers := r.Workers()
	for _, record := range r.Cells().Others() {
		workers = append(workers, record.GetWorkers()...)
	}
	return workers
}

// MissingApps returns, by worker id, the sorted prefixes of session ids for which a worker needs an app but has none
// connected. An active worker needs every app that another active worker has. Any valid worker also needs an app for
// the sessions that it owns, if some worker has had such an app. A prefix counts only while an API token allows an app
// to serve it.
func (r *Reader) MissingApps() map[string][]string {
	all := r.workersOfAllCells()
	present, known := &wire.WorkerRow{Apps: AppsOfActive(all)}, []string(nil)
	for _, w := range all {
		known = append(append(known, w.GetApps()...), w.GetFormerApps()...)
	}
	slices.Sort(known)
	known = slices.DeleteFunc(slices.Compact(known), func(prefix string) bool { return !r.HasAppToken(prefix) })
	missing := map[string][]string{}
	for w := range Workers.All(r) {
		self := Owner{w.GetId(), w.GetIncarnation()}
		for _, prefix := range known {
			if !r.IsValid(self) || w.HasApp(prefix) {
				continue
			}
			isExpected := isActive(w) && present.HasApp(prefix)
			if isExpected || len(r.SessionIDsOf(self, Page{Prefix: prefix, Limit: 1})) > 0 {
				missing[w.GetId()] = append(missing[w.GetId()], prefix)
			}
		}
	}
	return missing
}

// HasHadApp reports whether any worker, in any cell, has or once had an app that serves the given session id.
func (r *Reader) HasHadApp(session string) bool {
	return slices.ContainsFunc(r.workersOfAllCells(), func(w *wire.WorkerRow) bool { return w.HadApp(session) })
}

// HasHadType is like HasHadApp, but also counts the session types in Go.
func (r *Reader) HasHadType(session string) bool {
	return slices.ContainsFunc(r.workersOfAllCells(), func(w *wire.WorkerRow) bool { return w.HadType(session) })
}

// HasExpiryHook reports whether the app that serves a session has a handler that must run before the session expires.
// If no worker has the app at present, it reports whether the app had such a handler when it disconnected, provided
// that an API token still allows the app to return.
func (r *Reader) HasExpiryHook(session string) bool {
	isPresent, had := false, false
	for w := range Workers.All(r) {
		has, hook := w.HasApp(session) && r.IsValid(Owner{w.GetId(), w.GetIncarnation()}), w.HasExpiryHook(session)
		if has && hook {
			return true
		}
		isPresent, had = isPresent || has, had || hook
	}
	return had && !isPresent && r.HasAppToken(session)
}

// IsOfUnknownType reports whether apps are connected, but none has ever served a session's type. Its id is probably misspelt.
func (r *Reader) IsOfUnknownType(session string) bool {
	return len(AppsOfActive(r.Workers())) > 0 && !r.HasHadApp(session)
}

// AppMissingIn returns a prefix of session ids that an app in this cell serves, but no app in the given cell does. It
// returns "" if there is no such prefix.
func (c Cells) AppMissingIn(cell uint32) string {
	theirs := &wire.WorkerRow{Apps: AppsOfActive(c.Copy(cell).GetWorkers())}
	for _, prefix := range AppsOfActive(c.r.Workers()) {
		if !theirs.HasApp(prefix) {
			return prefix
		}
	}
	return ""
}

// ReportsNothingNew reports whether the worker's row w already has the apps that c reports, so that the worker need not
// propose c.
func ReportsNothingNew(c *wire.ReportApps, w *wire.WorkerRow) bool {
	apps, expiry := AppsAfter(c, w)
	return slices.Equal(apps, w.GetApps()) && slices.Equal(expiry, w.GetExpiryApps())
}

// AppsAfter returns the values of w.Apps and w.ExpiryApps after the report c. They are the prefixes of the session ids
// for which the worker has an app, and of those whose app has an expiry hook. A prefix stays in ExpiryApps while its
// app is disconnected, so that sessions do not expire without their hook meanwhile.
func AppsAfter(c *wire.ReportApps, w *wire.WorkerRow) (apps, expiry []string) {
	now := &wire.WorkerRow{Apps: wire.ReducePrefixes(slices.Clone(c.GetPrefixes()))}
	expiry = slices.Concat(c.GetExpiryPrefixes(), slices.DeleteFunc(slices.Clone(w.GetExpiryApps()), now.HasApp))
	return now.Apps, wire.ReducePrefixes(expiry[:min(len(expiry), wire.AppPrefixesMax)])
}
