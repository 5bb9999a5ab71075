package handler

// AppHooks lists the hooks that the apps of one session have. Each takes the place of the node's own hook.
type AppHooks struct {
	Join, Leave, Expiry, Failure bool
	// Away is set if the session has an app, but none is connected. Its hooks are then not known, and their work waits.
	Away bool
}

// Takes reports whether an app runs the hook for an origin, or has yet to say so.
func (h AppHooks) Takes(o Origin) bool {
	return h.Away || o == FromJoin && h.Join || o == FromLeave && h.Leave || o == FromExpiry && h.Expiry ||
		o == FromUndeliverable && h.Failure
}

// AppHooks returns the hooks of a session's apps. An Application with Hooks.Apps has a method of the same name for that.
func (g *Guard) AppHooks(session string) AppHooks {
	if apps, ok := g.Application.(interface{ AppHooks(string) AppHooks }); ok {
		return apps.AppHooks(session)
	}
	return AppHooks{}
}

// TracksMembers reports whether a session records its members, because the node or an app has a join or a leave hook.
func (g *Guard) TracksMembers(session string) bool {
	own, app := g.Hooks(), g.AppHooks(session)
	return own.Join || own.Leave || app.Join || app.Leave
}
