package main

import (
	"errors"
	"strconv"

	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/bank"
)

var items = handlers.List[[]byte]("items")

// runBaton runs a command of baton. Its nodes have the key-value methods, the bank, and the methods of a journal.
func runBaton() {
	mux := handlers.KV()
	mux.Handle("append", func(tx *handlers.Tx, item []byte) ([]byte, error) {
		n, err := items.Append(tx, item)
		number := strconv.AppendInt(nil, n, 10)
		return number, errors.Join(err, tx.Put("last", item), tx.Push(number))
	})
	mux.HandleRead("item", func(v *handlers.View, number []byte) ([]byte, error) {
		n, _ := strconv.ParseInt(string(number), 10, 64)
		item, _, err := items.Get(v, n)
		return item, err
	})
	bank.Register(mux, func(*handlers.Tx, string, []byte) error { return nil })
	cli.Main(mux)
}
