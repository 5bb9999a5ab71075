package server_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"strconv"

	"github.com/baton-cluster/baton/server"
)

// An embedded node needs no configuration.
func ExampleOpen() {
	ctx := context.Background()
	mux := server.NewMux()
	mux.Handle("greet", func(_ *server.Tx, name []byte) ([]byte, error) { return append([]byte("hello, "), name...), nil })
	node, err := server.Open(ctx, server.Config{Mux: mux})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	id, _, _ := node.OpenSession(ctx, server.SessionOptions{})
	reply, _ := node.Call(ctx, id, "greet", []byte("Ada"))
	fmt.Printf("%s\n", reply)
	// Output: hello, Ada
}

func ExampleRun() {
	server.Supervise()
	mux := server.NewMux()
	mux.Handle("vote", func(tx *server.Tx, name []byte) ([]byte, error) {
		votes, err := tx.Incr(string(name), 1)
		return strconv.AppendInt(nil, votes, 10), err
	})
	err := server.Run(context.Background(), server.Config{
		Name: "n1", Data: "data", PKI: "pki", UserAddr: ":7400", MgmtAddr: ":7401",
		Join: []string{"node-1:7401", "node-2:7401", "node-3:7401"}, Expect: 3,
		Mux: mux, Log: slog.Default(),
	})
	if err != nil {
		log.Fatal(err)
	}
}

func ExampleMux_Use() {
	mux := server.NewMux()
	mux.Use(func(next server.Invoker) server.Invoker {
		return func(r server.Request) ([]byte, error) {
			reply, err := next(r)
			slog.Info("handled", "kind", r.Kind, "method", r.Method, "user", r.Fence.Identity, "err", err)
			return reply, err
		}
	})
}
