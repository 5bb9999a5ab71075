// Package muxparts gives package batontest the parts of a server.Mux that a node runs, without
// adding them to the public API of package server.
package muxparts

import (
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/internal/worker/room"
	"github.com/baton-cluster/baton/internal/worker/task"
)

// Parts is an application in the form that a worker and a task runner take.
type Parts struct {
	App     handler.Application
	Signals room.Handlers
	Tasks   map[string]*task.Definition
}

// Of returns the parts of its argument, which must be a *server.Mux. Package server sets this variable in its
// initialization.
var Of func(mux any) Parts
