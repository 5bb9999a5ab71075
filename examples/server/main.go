// Command server is a whole application: it counts votes, and pushes each vote to the session's
// clients. It has all commands of baton:
//
//	server dev     three nodes on this machine
//	server start   one node of a cluster
package main

import (
	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/handlers"
)

var (
	Vote  = baton.Method[string, int]("vote")
	Voted = baton.Topic[string]("voted")
)

func main() {
	mux := handlers.NewMux()
	handlers.Handle(mux, Vote, func(tx *handlers.Tx, name string) (int, error) {
		votes, err := handlers.Key[int]("votes/"+name).Update(tx, func(n int) int { return n + 1 })
		if err != nil {
			return 0, err
		}
		return votes, Voted.Push(tx, name)
	})
	cli.Main(mux)
}
