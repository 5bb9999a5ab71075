// Command clients uses the Go clients for TestWayFromTheOldRelease, which builds it with the old release. It runs once before
// the backup and once after the restore, and its argument is the number of that round.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/backend"
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return v
}

func want(what string, got, want any) {
	if fmt.Sprintf("%s", got) != want {
		log.Fatalf("%s is %s, want %s", what, got, want)
	}
}

func main() {
	ctx, round := context.Background(), os.Args[1]
	nodes := strings.Split(os.Getenv("BATON_NODES"), ",")
	web := must(backend.New(backend.Config{Nodes: nodes, Token: os.Getenv("BATON_TOKEN")}))
	for i := range 100 {
		login, user := web.Session(fmt.Sprint("login-", i)), fmt.Sprint("user ", i)
		if round == "1" {
			must(0, login.Open(ctx, backend.OpenOptions{TTL: time.Hour}))
			must(0, login.Put(ctx, "user", []byte(user)))
		}
		value, _, err := login.Get(ctx, "user")
		want(user, must(value, err), user)
	}

	client := must(baton.Dial(ctx, baton.ClientConfig{Addrs: strings.Split(os.Getenv("USER_ADDRS"), ","), PKI: os.Getenv("BATON_PKI")}))
	defer client.Close()
	var session *baton.Session
	if round == "1" {
		session = must(client.Open(ctx, baton.OpenOptions{ID: "counted", TTL: time.Hour}))
		must(0, os.WriteFile("secret", session.Secret(), 0o600))
	} else {
		session = must(client.Resume(ctx, "counted", must(os.ReadFile("secret"))))
	}
	n, _, err := session.Incr(ctx, "n", 1)
	want("the counter", fmt.Sprint(must(n, err)), round)
}
