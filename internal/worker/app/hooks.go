package app

import (
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/store"
)

// hookKinds has the kind of run for each hook that an app takes from the node; see handler.AppHooks.
var hookKinds = map[handler.Origin]string{
	handler.FromJoin: kindJoin, handler.FromLeave: kindLeave, handler.FromExpiry: kindExpiry, handler.FromUndeliverable: kindFailure,
}

// hookNames has the names of the hooks in metrics and logs, by kind.
var hookNames = map[string]string{kindJoin: "onJoin", kindLeave: "onLeave", kindExpiry: "onExpiry", kindFailure: "onFailure"}

// AppHooks returns the hooks that any app of a session has. So a hook is in force from the first app of a deploy that
// adds it, until the last app of a deploy that drops it.
func (r Router) AppHooks(session string) (h handler.AppHooks) {
	typ, _ := typeOf(session)
	isServed := false
	version, versionsDiffer := r.Pool.hooksVersion(session)
	for _, c := range r.Pool.connections() {
		if t := c.types[typ]; t != nil && strings.HasPrefix(session, c.prefix) && !c.leaving.Load() &&
			(!versionsDiffer || t.StateVersion == version) {
			h.Join, h.Leave, h.Expiry, h.Failure, isServed = h.Join ||
				t.OnJoin, h.Leave ||
				t.OnLeave, h.Expiry ||
				t.OnExpiry, h.Failure ||
				t.OnFailure, true
		}
	}
	if !isServed && r.isServedByApps(session) {
		r.Pool.cfg.View(func(st *store.Reader) { h.Away = st.HasHadApp(session) })
	}
	return h
}

// newHookRequest returns the request for a call with InApp.
func newHookRequest(call handler.Call) *request {
	req := &request{Kind: hookKinds[call.Origin], Member: call.Member.ID, memberIdentity: call.Member.Identity}
	req.Name = hookNames[req.Kind]
	if call.Origin == handler.FromUndeliverable {
		req.Name, req.To, req.Input, req.Error = call.Method, call.Peer, call.Payload, failureOf(call.Err)
	}
	return req
}

// describeMembers adds the caller and the session's members to a request.
func (r *request) describeMembers(v *handler.View) {
	if tab := v.Tab(); tab != (wire.Tab{}) {
		r.Member, r.Tab = tab.MemberID(), tab.ID
	}
	for _, m := range v.Members() {
		r.Members = append(r.Members, m.ID)
	}
}

// errAwaitsJoin postpones a call whose app has connected, or returned, after the session last looked for joins.
var errAwaitsJoin = handler.NotRunError{Err: wire.Errorf(wire.Code_RETRY, "the caller's join hook has yet to run: retry")}

// tracksMembers reports whether the app has a join or a leave hook for a session that it serves.
func (c *conn) tracksMembers(session string) bool {
	typ, _ := typeOf(session)
	return c.types[typ].OnJoin || c.types[typ].OnLeave
}

// expiryPrefixesOf is prefixesOf for the types that have an expiry hook.
func expiryPrefixesOf(conns []*conn) (prefixes []string) {
	for _, c := range conns {
		for _, prefix := range c.serves {
			if typ, _ := typeOf(prefix); c.types[typ].OnExpiry {
				prefixes = append(prefixes, prefix)
			}
		}
	}
	return wire.ReducePrefixes(prefixes)
}
