package main

import (
	"context"
	"log/slog"
	"sync"

	"github.com/baton-cluster/baton/cells"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/jepsen-lite/control"
)

// reportEvents makes the node send each control.Event to a socket.
func reportEvents(cfg *server.Config, socket string) {
	name := cfg.Name
	send := func(kind, session string) { control.Event{Node: name, Kind: kind, Session: session}.Send(socket) }
	cfg.Log = slog.New(commitReporter{cfg.Log.Handler(), send})

	var frozen sync.Map
	handlers.HandleLiveState(cfg.Mux, handlers.LiveHooks[[]byte]{
		Freeze: func(session string, _ handlers.Fence) ([]byte, error) {
			frozen.Store(session, true)
			return []byte(session), nil
		},
		Resume: func(session string, _ uint64, _ []byte, _ bool) { frozen.Delete(session) },
	})
	cfg.Mux.OnEnd(func(session string, why handlers.EndReason) {
		if _, ok := frozen.LoadAndDelete(session); !ok && (why == handlers.EndMoved || why == handlers.EndLost) {
			send(control.Unfrozen, session)
		}
	})
}

// commitReporter is a log handler that reports the commands of package cells. A command's proposer learns of the
// commit only after the report has been handled, or after the node's limit of one second for a log line.
type commitReporter struct {
	slog.Handler
	send func(kind, session string)
}

func (h commitReporter) Enabled(context.Context, slog.Level) bool { return true }

func (h commitReporter) WithAttrs(attrs []slog.Attr) slog.Handler {
	return commitReporter{h.Handler.WithAttrs(attrs), h.send}
}

func (h commitReporter) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == cells.CommittedMessage {
		attrs := map[string]string{}
		r.Attrs(func(a slog.Attr) bool { attrs[a.Key] = a.Value.String(); return true })
		h.send(attrs["command"], attrs["session"])
	}
	if !h.Handler.Enabled(ctx, r.Level) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}
