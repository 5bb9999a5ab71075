// Package muxparts gives packages server and batontest the parts of a handlers.Mux that a node runs, without
// adding them to the public API of package handlers. The package is not a stable API.
package muxparts

import (
	"log/slog"

	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/room"
	"github.com/baton-cluster/baton/worker/task"
)

// Parts is an application in the form that a worker and a task runner take.
type Parts struct {
	App     handler.Application
	Signals room.Handlers
	Tasks   map[string]*task.Definition
	// StateVersion is the version of the state that the handlers write.
	StateVersion uint32
	// Types has the prefixes of the session types.
	Types []string
}

// Of returns the parts of mux, which must be a *handlers.Mux. The panics of signal handlers go to log. Package handlers
// sets this variable in its initialization.
var Of func(mux any, log *slog.Logger) Parts
