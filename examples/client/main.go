// Command client opens a session on a node of examples/server and votes.
//
//	client USER-ADDR PKI-DIR
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/baton-cluster/baton"
)

// As in the server. A real program has them in a package that both import.
var (
	Vote  = baton.Method[string, int]("vote")
	Voted = baton.Topic[string]("voted")
)

func main() {
	ctx := context.Background()
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: os.Args[1:2], PKI: os.Args[2]})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	session, err := client.Open(ctx, baton.OpenOptions{})
	if err != nil {
		log.Fatal(err)
	}
	votes, err := Vote.Call(ctx, session, "ada")
	if err != nil {
		log.Fatal(err)
	}
	for push, err := range session.Pushes(ctx) {
		if err != nil {
			log.Fatal(err)
		}
		if name, ok, _ := Voted.Decode(push); ok {
			fmt.Printf("votes: %d; pushed: %s; served by %s\n", votes, name, session.Owner().Name)
			break
		}
	}
}
