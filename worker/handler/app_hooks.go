package handler

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// AppHooks lists the hooks that the connected apps have for one session. An app's hook runs instead of the node's own
// hook for the same event.
type AppHooks struct {
	Join, Leave, Expiry, Failure bool
	// Away is set if apps have served the session's type before, but none is connected now. The node then cannot tell
	// which hooks exist, so events that might need a hook wait for an app.
	Away bool
}

// Takes reports whether the hook for an event of the given origin belongs to an app instead of the node. It also
// returns true while the session's app is disconnected, because the event must then wait for the app.
func (h AppHooks) Takes(o Origin) bool {
	if h.Away {
		return true
	}
	switch o {
	case FromJoin:
		return h.Join
	case FromLeave:
		return h.Leave
	case FromExpiry:
		return h.Expiry
	case FromUndeliverable:
		return h.Failure
	}
	return false
}

// AppHooks returns the hooks that the connected apps have for a session. It calls the method AppHooks of the wrapped
// Application, and returns no hooks if the Application lacks that optional method.
func (g *Guard) AppHooks(session string) AppHooks {
	if apps, ok := g.Application.(interface{ AppHooks(string) AppHooks }); ok {
		return apps.AppHooks(session)
	}
	return AppHooks{}
}

// TracksMembers reports whether the session stores a record of each connected user in the replicated state. That is the
// case if the node or an app has a join or a leave hook.
func (g *Guard) TracksMembers(session string) bool {
	own, app := g.Hooks(), g.AppHooks(session)
	return own.Join || own.Leave || app.Join || app.Leave
}

// AdmitRun returns 0 unless the app that would run a session's method, or the hook of its stream, is overloaded. It then
// returns how long the caller should wait. It calls the optional method of that name of the wrapped Application.
func (g *Guard) AdmitRun(session, name string, ofStream bool, caller wire.CallerKey) time.Duration {
	apps, ok := g.Application.(interface {
		AdmitRun(session, name string, ofStream bool, caller wire.CallerKey) time.Duration
	})
	if !ok {
		return 0
	}
	return apps.AdmitRun(session, name, ofStream, caller)
}
