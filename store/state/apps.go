package state

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// Each worker reports the prefixes of the session ids for which it has an app. A session belongs where an app for it is,
// unless no active worker has one. The reports are always a moment late, so no command is refused because of them.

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

// workersOfAllCells returns this cell's workers, and those of the roster.
func (r *Reader) workersOfAllCells() []*wire.WorkerRow {
	workers := r.Workers()
	for _, record := range r.Cells().Others() {
		workers = append(workers, record.GetWorkers()...)
	}
	return workers
}

// MissingApps returns, by worker id, the sorted prefixes for which a worker needs an app, and has none. An active worker needs the
// apps of all other active workers. Any worker needs an app for its sessions, if one has served their kind and may return.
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
			if r.IsValid(self) && !w.HasApp(prefix) &&
				(isActive(w) && present.HasApp(prefix) || len(r.SessionIDsOf(self, Page{Prefix: prefix, Limit: 1})) > 0) {
				missing[w.GetId()] = append(missing[w.GetId()], prefix)
			}
		}
	}
	return missing
}

// HasHadApp reports whether any worker is known to have had an app for a session.
func (r *Reader) HasHadApp(session string) bool {
	return slices.ContainsFunc(r.workersOfAllCells(), func(w *wire.WorkerRow) bool { return w.HadApp(session) })
}

// HasExpiryHook reports whether the app for a session has an expiry hook. If no worker has the app, it reports whether the
// app had one when it left.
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

// AppMissingIn returns a prefix for which this cell has an app, and another cell has none. It returns "" if there is no such prefix.
func (c Cells) AppMissingIn(cell uint32) string {
	theirs := &wire.WorkerRow{Apps: AppsOfActive(c.Copy(cell).GetWorkers())}
	for _, prefix := range AppsOfActive(c.r.Workers()) {
		if !theirs.HasApp(prefix) {
			return prefix
		}
	}
	return ""
}
