package admin_test

import (
	"context"
	"fmt"
	"log"

	"github.com/baton-cluster/baton/admin"
)

// A back end makes a token with which a user who has logged in opens one session.
func ExampleDial() {
	ctx := context.Background()
	client, err := admin.Dial(ctx, admin.Config{Addrs: []string{"node-1:7401", "node-2:7401"}, PKI: "pki"})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	token, err := client.CreateOpenToken(ctx, admin.OpenTokenRequest{Session: "cart-ada", Identity: "ada"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(token.Token)
}
