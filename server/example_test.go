package server_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"strconv"
	"time"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
)

// An embedded node needs no configuration.
func ExampleOpen() {
	ctx := context.Background()
	mux := handlers.NewMux()
	mux.Handle("greet", func(_ *handlers.Tx, name []byte) ([]byte, error) { return append([]byte("hello, "), name...), nil })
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

// An order is charged once, and then waits up to three days for an approval.
func Example_workflow() {
	ctx := context.Background()
	mux := handlers.NewMux()
	ended := make(chan string, 1)
	checkout := handlers.Task(mux, "checkout", func(t *handlers.TaskCtx, cents int) (string, error) {
		receipt, err := handlers.Step(t, "charge", func(context.Context, string) (string, error) {
			fmt.Println("charging", cents)
			return "r-1", nil
		})
		if err != nil {
			return "", err
		}
		manager, ok, err := handlers.WaitFor[string](t, "approval", 72*time.Hour)
		if err != nil {
			return "", err // the task waits, and then runs again without another charge
		}
		if !ok {
			return receipt + " was not approved in time", nil
		}
		return receipt + " was approved by " + manager, nil
	}, func(_ *handlers.Tx, result string, _ error) error {
		ended <- result
		return nil
	})
	mux.Handle("place", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, checkout.Start(tx, 350) })
	mux.Handle("approve", func(tx *handlers.Tx, manager []byte) ([]byte, error) {
		return nil, checkout.Resolve(tx, "approval", string(manager))
	})

	node, err := server.Open(ctx, server.Config{Mux: mux})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()
	id, _, _ := node.OpenSession(ctx, server.SessionOptions{})
	_, _ = node.Call(ctx, id, "place", nil)
	_, _ = node.Call(ctx, id, "approve", []byte("Ada"))
	fmt.Println(<-ended)
	// Output:
	// charging 350
	// r-1 was approved by Ada
}

func ExampleRun() {
	server.Supervise()
	mux := handlers.NewMux()
	mux.Handle("vote", func(tx *handlers.Tx, name []byte) ([]byte, error) {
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
