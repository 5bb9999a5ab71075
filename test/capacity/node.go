package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strconv"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
)

var items = handlers.List[[]byte]("items")

// runBaton runs a command of baton. Its nodes have the key-value methods, a list, and a method that opens sessions.
func runBaton() {
	started := make(chan struct{})
	var node *server.Node
	mux := handlers.KV()
	mux.Handle("append", func(tx *handlers.Tx, item []byte) ([]byte, error) {
		n, err := items.Append(tx, item)
		return strconv.AppendInt(nil, n, 10), err
	})
	mux.HandleRead("item", func(v *handlers.View, number []byte) ([]byte, error) {
		n, _ := strconv.ParseInt(string(number), 10, 64)
		item, _, err := items.Get(v, n)
		return item, err
	})
	mux.Handle("set", func(tx *handlers.Tx, value []byte) ([]byte, error) { return nil, tx.Put("value", value) })
	mux.Handle("reply", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
		n, err := tx.Incr("n", 1)
		if err != nil {
			return nil, err
		}
		text := base64.StdEncoding.EncodeToString(random(replyBytes, tx.Session(), int(n)))
		return json.Marshal(text[:replyBytes-len(`""`)])
	})
	mux.HandleRead("fill", func(_ *handlers.View, numbers []byte) ([]byte, error) {
		var from, to int
		if _, err := fmt.Sscan(string(numbers), &from, &to); err != nil {
			return nil, err
		}
		<-started
		return nil, forEach(
			context.Background(),
			to-from,
			func(ctx context.Context, i int) error { return openSmall(ctx, node, smallID(from+i)) },
		)
	})
	cli.Main(mux, cli.Started(func(n *server.Node) {
		node = n
		close(started)
	}), cli.Configure(func(c *server.Config) error {
		c.HandlerTimeout = patience
		return nil
	}))
}

// openSmall opens and writes a small session as a back end does, which takes half the processor time of a client. It may
// be repeated.
func openSmall(ctx context.Context, node *server.Node, id string) error {
	err := retryUntilAccepted(ctx, func() error {
		_, _, err := node.OpenSession(ctx, server.SessionOptions{ID: id, Secret: secretOf(id), TTL: ttl})
		return err
	})
	if err != nil && baton.CodeOf(err) != baton.CodeSessionExists {
		return err
	}
	return retryUntilAccepted(ctx, func() error {
		_, err := node.Call(ctx, id, "set", random(valueBytes, id, 0))
		return err
	})
}
