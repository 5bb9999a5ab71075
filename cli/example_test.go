package cli_test

import (
	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/handlers"
)

// A program with this func main runs its own handler in "start" and in "dev".
func ExampleMain() {
	mux := handlers.NewMux()
	mux.Handle("greet", func(tx *handlers.Tx, name []byte) ([]byte, error) {
		return append([]byte("hello, "), name...), tx.Put("last", name)
	})
	cli.Main(mux, cli.Version("1.0"))
}
