// Command node is a whole Baton node with handlers in Go. It has the commands that run and operate a cluster:
//
//	node dev      three nodes on this machine
//	node start    one node of a cluster
//	node status   and every other command that operates a cluster
//
// To embed Baton, copy this folder into your module, point the import of package chat at your copy, and change the
// handlers. "make example-workers" runs six of these nodes.
package main

import (
	"time"

	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/cmd/node/chat"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
)

// version is set by the build: -ldflags "-X main.version=…".
var version string

func main() {
	// Users reach a session only through your handlers: the key-value methods are internal, and a user cannot delete a
	// session that has a type. The empty prefix gives one to all sessions.
	mux := handlers.InternalKV()
	mux.HandleType("", handlers.SessionType{TTL: 24 * time.Hour})
	addHandlers := func(config *server.Config) error {
		chat.Handle(mux, config.Name)
		return nil
	}
	cli.Main(mux, cli.Configure(addHandlers), cli.Version(version))
}
