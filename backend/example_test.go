package backend_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/baton-cluster/baton/backend"
)

// This example stores a value in a session that expires. It needs the nodes of "baton dev".
func Example() {
	ctx := context.Background()
	client, err := backend.New(backend.Config{Nodes: []string{"http://127.0.0.1:7400"}, Token: "dev"})
	if err != nil {
		log.Fatal(err)
	}
	login := client.Session("login:7")
	if err := login.Open(ctx, backend.OpenOptions{TTL: 30 * time.Minute}); err != nil {
		log.Fatal(err)
	}
	if err := login.Put(ctx, "user", []byte("ada")); err != nil {
		log.Fatal(err)
	}
	user, found, err := login.Get(ctx, "user")
	fmt.Println(string(user), found, err) // ada true <nil>
}
