package baton_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/baton-cluster/baton"
)

func ExampleDial() {
	ctx := context.Background()
	client, err := baton.Dial(ctx, baton.ClientConfig{
		Addrs:       []string{"node-1:7400", "node-2:7400", "node-3:7400"},
		PKI:         "pki",
		Credentials: baton.Token("an open token for the session visits"),
	})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	session, err := client.Open(ctx, baton.OpenOptions{ID: "visits"})
	if err != nil {
		log.Fatal(err)
	}
	visits, _, err := session.Incr(ctx, "visits", 1) // takes effect once, whichever node fails
	fmt.Println(visits, err)
}

// A program that has stored the id and the secret continues its session after a restart.
func ExampleClient_Resume() {
	var (
		client *baton.Client
		id     string
		secret []byte
	)
	ctx := context.Background()
	session, err := client.Resume(ctx, id, secret)
	switch baton.CodeOf(err) {
	case baton.CodeSessionExpired, baton.CodeSessionClosed, baton.CodeUnknownSession:
		session, err = client.Open(ctx, baton.OpenOptions{})
	}
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(session.ID())
}

func ExampleClient_Listen() {
	var (
		client *baton.Client
		secret []byte // from baton.NarrowSecret
	)
	room, err := client.Listen(context.Background(), "room-1", secret)
	if err != nil {
		log.Fatal(err)
	}
	for push, err := range room.Pushes(context.Background()) {
		if gap, ok := errors.AsType[*baton.GapError](err); ok {
			fmt.Println("missed", gap.From, "to", gap.To)
			continue
		}
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s\n", push.Payload)
	}
}

func ExampleAppError() {
	errFunds := baton.AppError("insufficient_funds", "")
	err := fmt.Errorf("%w: 3 are left", errFunds)
	fmt.Println(errors.Is(err, errFunds), baton.AppCode(err))
	// Output: true insufficient_funds
}
