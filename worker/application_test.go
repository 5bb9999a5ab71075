package worker

import (
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// testApp is an Application whose handlers a test registers by name.
type testApp struct {
	onAuthorize func(*handler.View) (wire.Permission, error)
	methods     map[string]handler.Method
	writes      map[string]func(*handler.Tx, []byte) ([]byte, error)
	reads       map[string]func(*handler.View, []byte) ([]byte, error)
	onAlarm     func(*handler.Tx, string, []byte) error
	onFreeze    func(string, handler.Fence) ([]byte, error)
	onResume    func(string, uint64, []byte, bool)
	onStream    func(*handler.Tx, *handler.StreamEvent, []byte) error
	// onHook runs the hooks that hooks lists.
	onHook func(*handler.Tx) error
	hooks  handler.Hooks
	onEnd  func(string, handler.EndReason)
	// apps describes the connected apps. It is nil until the test calls setApps.
	apps atomic.Pointer[testApps]
}

// testApps holds the hooks of the connected apps, and the number of the changes to them.
type testApps struct {
	hooks   handler.AppHooks
	version uint64
}

// setApps does what an app does that connects or goes away.
func (a *testApp) setApps(hooks handler.AppHooks) {
	a.apps.Store(&testApps{hooks, a.Hooks().AppsVersion + 1})
}

func (a *testApp) AppHooks(string) (hooks handler.AppHooks) {
	if apps := a.apps.Load(); apps != nil {
		hooks = apps.hooks
	}
	return hooks
}

func newTestApp() *testApp {
	return &testApp{
		methods: map[string]handler.Method{}, writes: map[string]func(*handler.Tx, []byte) ([]byte, error){},
		reads: map[string]func(*handler.View, []byte) ([]byte, error){},
	}
}

func (a *testApp) Handle(name string, h func(*handler.Tx, []byte) ([]byte, error)) {
	a.methods[name], a.writes[name] = handler.Method{Kind: handler.MethodWrite}, h
}

func (a *testApp) HandleRead(name string, h func(*handler.View, []byte) ([]byte, error)) {
	a.methods[name], a.reads[name] = handler.Method{Kind: handler.MethodRead}, h
}

func (a *testApp) HandleQuickRead(name string, h func(*handler.View, []byte) ([]byte, error)) {
	a.methods[name], a.reads[name] = handler.Method{Kind: handler.MethodRead, Quick: true}, h
}

func (a *testApp) OnAlarm(h func(*handler.Tx, string, []byte) error)      { a.onAlarm = h }
func (a *testApp) OnFreeze(h func(string, handler.Fence) ([]byte, error)) { a.onFreeze = h }
func (a *testApp) OnResume(h func(string, uint64, []byte, bool))          { a.onResume = h }
func (a *testApp) OnEnd(h func(string, handler.EndReason))                { a.onEnd = h }

func (a *testApp) Method(name string) handler.Method { return a.methods[name] }

func (a *testApp) Hooks() handler.Hooks {
	h := a.hooks
	h.Alarm, h.Freeze, h.Resume, h.End = a.onAlarm != nil, a.onFreeze != nil, a.onResume != nil, a.onEnd != nil
	if apps := a.apps.Load(); apps != nil {
		h.AppsVersion = apps.version
	}
	return h
}

func (a *testApp) Invoke(tx *handler.Tx, c handler.Call) ([]byte, error) {
	switch {
	case c.Origin == handler.FromAlarm:
		return nil, a.onAlarm(tx, c.Method, c.Payload)
	case c.Origin == handler.FromStream:
		return nil, a.onStream(tx, c.Stream, c.Payload)
	case c.Origin > handler.FromAlarm:
		return nil, a.onHook(tx)
	case a.methods[c.Method].Kind == handler.MethodRead:
		return a.Query(tx.View(), c.Method, c.Payload)
	}
	return a.writes[c.Method](tx, c.Payload)
}

func (a *testApp) Query(v *handler.View, name string, p []byte) ([]byte, error) {
	return a.reads[name](v, p)
}
func (a *testApp) Freeze(id string, f handler.Fence) ([]byte, error) { return a.onFreeze(id, f) }
func (a *testApp) End(id string, why handler.EndReason)              { a.onEnd(id, why) }

func (a *testApp) Resume(id string, e uint64, live []byte, ok bool) error {
	a.onResume(id, e, live, ok)
	return nil
}

func (a *testApp) Authorize(v *handler.View, _ handler.SessionInfo) (wire.Permission, error) {
	if string(v.Claims()) == guestClaims {
		return 0, nil
	}
	if a.onAuthorize == nil {
		return 0, handler.ErrNoAuthorizer
	}
	return a.onAuthorize(v)
}

func (a *testApp) AuthorizeOpen(*handler.View) (time.Duration, error) { return 0, nil }

func (a *testApp) TypeOf(string) handler.SessionType { return handler.SessionType{} }
