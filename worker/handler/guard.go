package handler

import (
	"fmt"
	"log/slog"
	"runtime/debug"

	"github.com/baton-cluster/baton/internal/wire"
)

// Guard wraps a node's Application. Its Call methods run the application's hooks, and turn panics into errors.
type Guard struct {
	Application
	Tasks TaskRunner // nil if the node runs no tasks
	Log   *slog.Logger
	// HasHadType, if it is not nil, is that of state.Reader.
	HasHadType func(session string) bool
}

// RecoverPanic, when deferred, logs a panic of the named handler or hook and stores it in err.
func (g *Guard) RecoverPanic(name string, err *error) {
	if p := recover(); p != nil {
		g.Log.Error("a handler panicked", "method", name, "panic", p, "stack", string(debug.Stack()))
		*err = wire.Errorf(wire.Code_HANDLER_PANIC, "the handler of %q panicked: %s", name, TruncateText(fmt.Sprint(p)))
	}
}

// CheckMessage returns an error if a message could never be passed to its receiver's handler. It calls the method
// CheckMessage of the wrapped Application, and accepts every message if the Application lacks that optional method.
func (g *Guard) CheckMessage(to, method string, payload []byte) error {
	if apps, ok := g.Application.(interface {
		CheckMessage(to, method string, payload []byte) error
	}); ok {
		return apps.CheckMessage(to, method, payload)
	}
	return nil
}

// CallFreezeHook calls Application.Freeze, and returns the session's encoded live state. A panic is returned as
// HANDLER_PANIC.
func (g *Guard) CallFreezeHook(fence Fence) (live []byte, err error) {
	defer g.RecoverPanic("Freeze", &err)
	if live, err = g.Freeze(fence.Session, fence); err != nil {
		code, text := ClassifyError(err)
		return nil, wire.Errorf(code, "the application's freeze hook refused: %s", text)
	}
	return live, nil
}

// CallResumeHook calls Application.Resume, and reports whether the application has accepted the live state. The result
// is false if the application has no such hook, or if the hook fails or panics.
func (g *Guard) CallResumeHook(session string, epoch uint64, live []byte, ok bool) bool {
	if !g.Hooks().Resume {
		return false
	}
	defer g.RecoverPanic("Resume", new(error))
	if err := g.Resume(session, epoch, live, ok); err != nil {
		g.Log.Error("the live state of a session is lost", "session", session, "err", err)
		return false
	}
	return true
}

// CallEndHook calls Application.End. A panic is logged and otherwise ignored.
func (g *Guard) CallEndHook(session string, why EndReason) {
	defer g.RecoverPanic("OnEnd", new(error))
	g.End(session, why)
}
