package main

import (
	"context"
	"os"
	"time"

	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
)

// The environment of a node. The names lack the prefix BATON_, which localcluster removes.
const (
	envVersion = "DEPLOY_VERSION"
	envSlow    = "DEPLOY_SLOW_METHOD"
)

// methods are the application's methods. They all store their payload.
var methods = []string{"cart.add", "cart.remove", "cart.price", "order.place", "order.cancel", "chat.post", "chat.edit", "profile.save"}

// slowDelay is the duration of the slow method.
const slowDelay = 40 * time.Millisecond

// runNodeIfRequested runs a node, and does not return, if localcluster started this process.
func runNodeIfRequested() {
	if len(os.Args) < 2 || os.Args[1] != "start" {
		return
	}
	mux := handlers.NewMux()
	for _, method := range methods {
		slow := method == os.Getenv(envSlow)
		mux.Handle(method, func(tx *handlers.Tx, payload []byte) ([]byte, error) {
			if slow {
				time.Sleep(slowDelay)
			}
			// A payload that is a path makes the first run hang, as if it waited for another service.
			// The directory shows that this run has begun.
			if len(payload) > 0 && payload[0] == '/' && os.Mkdir(string(payload), 0o700) == nil {
				<-tx.Context().Done()
				return nil, tx.Context().Err()
			}
			return nil, tx.Put(method, payload)
		})
	}
	cli.Main(mux, cli.Version(os.Getenv(envVersion)), cli.Configure(func(cfg *server.Config) error {
		cfg.Authorize = func(_ context.Context, r server.AuthRequest) (handlers.Identity, error) {
			return handlers.Identity{Name: string(r.Credentials)}, nil
		}
		return nil
	}))
}
