package app

import (
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/room"
)

// Router is a handler.Application that passes each request either to the node's own Application or to an app. An app
// gets a call or a query if the session has an id TYPE:NAME that an app's token covers, and the node has no method of
// that name or only a built-in method that apps may replace. Apps also get the alarms and tasks that apps have started.
type Router struct {
	handler.Application
	Pool *Pool
}

// Method implements handler.Application. A name that the node does not serve itself may be a call in one session type
// of an app and a query in another. Method does not know the session, so it describes such a name as MethodRead, which
// the worker accepts in both calls and queries. The app's handler is checked when the request runs.
func (r Router) Method(name string) handler.Method {
	m := r.Application.Method(name)
	if m.Kind != 0 &&
		!(yieldsToApps(name, m) && slices.ContainsFunc(r.Pool.connections(), func(c *conn) bool { return c.types.hasMethod(name) })) {
		return m
	}
	return handler.Method{Kind: handler.MethodRead, Remote: true}
}

// yieldsToApps reports whether an app's method of the same name takes precedence over the node's method m. That holds
// for built-in methods whose names are not reserved.
func yieldsToApps(name string, m handler.Method) bool { return m.Builtin && !isReservedName(name) }

// Hooks implements handler.Application.
func (r Router) Hooks() handler.Hooks {
	h := r.Application.Hooks()
	h.Apps, h.AppsVersion = true, r.Pool.version.Load()
	h.AppConnectedAt = r.Pool.connectedAt.Load()
	return h
}

// Invoke implements handler.Application.
func (r Router) Invoke(tx *handler.Tx, call handler.Call) ([]byte, error) {
	req := &request{Kind: kindCall, Name: call.Method, Input: call.Payload, hasOwnQueue: call.Origin == handler.FromClient && !call.ViaNode}
	req.isViaNode = call.ViaNode
	toApp := false
	switch call.Origin {
	case handler.FromUpgrade:
		if call.InApp && call.Creates {
			return nil, r.Pool.create(tx)
		}
		if call.InApp {
			return nil, r.Pool.migrate(tx)
		}
	case handler.FromJoin, handler.FromLeave, handler.FromExpiry, handler.FromUndeliverable:
		req, toApp = newHookRequest(call), call.InApp
	case handler.FromClient, handler.FromNode, handler.FromMessage:
		if call.Method == MigrateMethod && tx.View().MayCallInternal() {
			return nil, r.Pool.serveMigrateMethod(tx.View())
		}
		var err error
		req.Sender = call.Peer
		if call.Origin == handler.FromNode && call.Method == wire.RoomCallMethod {
			req, err = r.Pool.roomRequest(tx, call.Payload)
			toApp = true
		} else {
			toApp, err = r.routeMethod(tx.View(), call.Method)
		}
		if err != nil {
			return nil, err
		}
	case handler.FromStream:
		if toApp = call.InApp; toApp {
			if !r.isServedByApps(tx.Session()) && call.Stream.Hook == handler.StreamOpen {
				return nil, wire.Errorf(
					wire.Code_UNKNOWN_METHOD,
					"this server has no stream %q, and no app serves this session",
					call.Method,
				)
			}
			var err error
			if req, err = newStreamRequest(call); err != nil {
				return nil, err
			}
		}
	case handler.FromAlarm:
		req.Kind, req.Key, toApp = kindAlarm, call.Timer.GetKey(), call.Timer.BelongsToApp()
	case handler.FromTaskResult:
		req.Kind, req.Key, req.Error, toApp = kindTaskResult, call.Peer, failureOf(call.Err), call.Timer.BelongsToApp()
		_, req.Name, _ = strings.Cut(call.Method, ":")
	case handler.FromAlarmFailure:
		req.Kind, req.Name, req.Error, toApp = kindFailure, call.Timer.GetName(), failureOf(call.Err), call.Timer.BelongsToApp()
		req.Key = call.Timer.GetKey()
		if call.Stream != nil {
			req.Stream = describeStream(call.Stream.Stream)
		}
		if t := call.Task; t != nil {
			req.Task = &endedTask{Result: t.Result, Error: failureOf(t.Err)}
			_, req.Name, _ = strings.Cut(t.Name, ":")
		}
	}
	if !toApp {
		return r.Application.Invoke(tx, call)
	}
	return (&run{pool: r.Pool, tx: tx, view: tx.View(), req: req}).execute()
}

// Query implements handler.Application.
func (r Router) Query(v *handler.View, method string, payload []byte) ([]byte, error) {
	switch toApp, err := r.routeMethod(v, method); {
	case err != nil:
		return nil, err
	case toApp:
		return (&run{pool: r.Pool, view: v, req: &request{Kind: kindQuery, Name: method, Input: payload}}).execute()
	}
	return r.Application.Query(v, method, payload)
}

// routeMethod reports whether a call or query goes to an app instead of the node's own application. It fails with
// UNKNOWN_METHOD if neither can have the method.
func (r Router) routeMethod(v *handler.View, method string) (toApp bool, err error) {
	m := r.Application.Method(method)
	if yieldsToApps(method, m) {
		return r.mayBeOfApp(v.Session(), method), nil
	}
	if m.Kind == 0 {
		if !r.isServedByApps(v.Session()) {
			return false, wire.Errorf(
				wire.Code_UNKNOWN_METHOD,
				"this server has no method %q; an app serves only sessions with an id TYPE:NAME that its token covers",
				method,
			)
		}
		return true, nil
	}
	return false, nil
}

func (r Router) isServedByApps(session string) (ok bool) {
	if _, ok = typeOf(session); ok {
		r.Pool.cfg.View(func(st *state.Reader) { ok = st.HasAppToken(session) })
	}
	return ok
}

// mayBeOfApp reports whether an app may have the method for this session. That holds if a connected app has the method.
// It also holds if the session's app is not available at the moment, because the node then cannot tell.
func (r Router) mayBeOfApp(session, method string) (ok bool) {
	if !r.isServedByApps(session) {
		return false
	}
	if _, err := r.Pool.choose(session, kindCall, method); wire.CodeOf(err) != wire.Code_NO_APP {
		return err == nil
	}
	r.Pool.cfg.View(func(st *state.Reader) { ok = st.HasHadApp(session) })
	return ok
}

// SignalRouter implements room.Handlers for a node with apps. The node's own signals come before those of the apps.
type SignalRouter struct {
	*Pool
	Own room.Handlers
}

// Route implements room.Handlers.
func (r SignalRouter) Route(session, name string, payload []byte) (room.Route, error) {
	if route, err := r.Own.Route(session, name, payload); route != room.Refused {
		return route, err
	}
	return r.RouteSignal(session, name, payload)
}

// Handle implements room.Handlers.
func (r SignalRouter) Handle(in *room.Room, signal *wire.Signal) { r.Own.Handle(in, signal) }
