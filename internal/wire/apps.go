package wire

import (
	"slices"
	"strings"
)

// HasApp reports whether the worker has an app for a session. Given a prefix of session ids instead, it reports whether the
// worker has an app for all of them.
func (w *WorkerRow) HasApp(session string) bool {
	i, found := slices.BinarySearch(w.GetApps(), session)
	return found || i > 0 && strings.HasPrefix(session, w.Apps[i-1])
}

// HadApp is like HasApp, but also counts the apps that the worker has lost.
func (w *WorkerRow) HadApp(session string) bool {
	return w.HasApp(session) || hasAnyPrefix(session, w.GetFormerApps())
}

// HasExpiryHook reports whether the app for a session had an expiry hook when the worker last had that app.
func (w *WorkerRow) HasExpiryHook(session string) bool {
	return hasAnyPrefix(session, w.GetExpiryApps())
}

// HadType reports whether the worker has or once had a type for a session, in an app or in Go.
func (w *WorkerRow) HadType(session string) bool {
	return w.HadApp(session) || hasAnyPrefix(session, w.GetTypes())
}

func hasAnyPrefix(session string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(session, prefix) })
}

// ReducePrefixes returns the sorted prefixes, without those that begin with another one. It modifies its argument.
func ReducePrefixes(prefixes []string) (reduced []string) {
	slices.Sort(prefixes)
	for _, p := range prefixes {
		if len(reduced) == 0 || !strings.HasPrefix(p, reduced[len(reduced)-1]) {
			reduced = append(reduced, p)
		}
	}
	return reduced
}
