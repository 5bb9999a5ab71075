package handlers_test

import (
	"log/slog"

	"github.com/baton-cluster/baton/handlers"
)

func ExampleMux_Use() {
	mux := handlers.NewMux()
	mux.Use(func(next handlers.Invoker) handlers.Invoker {
		return func(r handlers.Request) ([]byte, error) {
			reply, err := next(r)
			slog.Info("handled", "kind", r.Kind, "method", r.Method, "user", r.Fence.Identity, "err", err)
			return reply, err
		}
	})
}
