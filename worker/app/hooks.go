package app

import (
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// hookKinds maps the origin of a hook's call to the value of the field "kind" in the request to an app. It lists the
// hooks that an app may run in place of the node; see handler.AppHooks.
var hookKinds = map[handler.Origin]string{
	handler.FromJoin: kindJoin, handler.FromLeave: kindLeave, handler.FromExpiry: kindExpiry, handler.FromUndeliverable: kindFailure,
}

// hookNames maps the kind of a request for a hook to the hook's name in metrics and logs.
var hookNames = map[string]string{
	kindCreate: "onCreate", kindJoin: "onJoin", kindLeave: "onLeave", kindExpiry: "onExpiry", kindFailure: "onFailure",
}

// AppHooks reports which hooks the connected apps have for a session. A hook counts if at least one app has it, so
// during a rolling deploy a new hook is called as soon as the first new app connects, and a removed hook is called
// until the last old app leaves. If the apps differ in their state version, only the apps that serve this session
// count.
func (r Router) AppHooks(session string) (h handler.AppHooks) {
	typ, _ := typeOf(session)
	isServed := false
	version, versionsDiffer := r.Pool.hooksVersion(session)
	for _, c := range r.Pool.connections() {
		t := c.types[typ]
		if t == nil || !strings.HasPrefix(session, c.prefix) || c.leaving.Load() {
			continue
		}
		if !versionsDiffer || t.StateVersion == version {
			h.Join = h.Join || t.OnJoin
			h.Leave = h.Leave || t.OnLeave
			h.Expiry = h.Expiry || t.OnExpiry
			h.Failure = h.Failure || t.OnFailure
			isServed = true
		}
	}
	if !isServed && r.isServedByApps(session) {
		r.Pool.cfg.View(func(st *state.Reader) { h.Away = st.HasHadApp(session) })
	}
	return h
}

// newHookRequest returns the request that runs an app's hook for a join, a leave, an expiry or an undeliverable
// message.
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

// awaitsJoin reports whether the request is of a user who must first become a member. The worker checks that too, but the
// app may have connected since.
func (r *run) awaitsJoin(app choice) bool {
	if r.req.Member == "" || app.kind != kindCall && app.kind != kindStreamOpen {
		return false
	}
	typ, _ := typeOf(r.req.Session)
	t := app.conn.types[typ]
	willLeave := t.OnLeave && !r.req.isViaNode
	mustJoin := t.OnJoin || willLeave
	return mustJoin && !r.tx.CallerHasJoined()
}

// expiryPrefixesOf returns the prefixes of the session ids for which at least one of the apps has an expiry hook.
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
