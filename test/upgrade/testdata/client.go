// Command client is built inside the release's tree: client PKI_DIR ADDR.... It prints a line for each round of
// calls, and exits with 0 when its input ends, or with 1 at the first error.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/baton-cluster/baton"
)

func check[T any](v T, err error) T {
	if err != nil {
		log.Output(2, err.Error())
		os.Exit(1)
	}
	return v
}

func incr(ctx context.Context, s *baton.Session, want int64) {
	if n, _, err := s.Incr(ctx, "n", 1); err != nil || n != want {
		log.Fatalf("call %d of %s returned %d, %v", want, s.ID(), n, err)
	}
}

// visit opens a short-lived session, and resumes it. id may be empty.
func visit(ctx context.Context, c *baton.Client, id string) {
	s := check(c.Open(ctx, baton.OpenOptions{ID: id}))
	incr(ctx, s, 1)
	check(0, s.Detach(ctx))
	s = check(c.Resume(ctx, s.ID(), s.Secret()))
	incr(ctx, s, 2)
	check(0, s.Close(ctx))
}

func main() {
	log.SetFlags(log.Lshortfile)
	go func() {
		io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	ctx := context.Background()
	c := check(baton.Dial(ctx, baton.ClientConfig{PKI: os.Args[1], Addrs: os.Args[2:]}))
	pushes := make(chan string, 1)
	var sessions []*baton.Session
	for i := range 8 {
		s := check(c.Open(ctx, baton.OpenOptions{ID: fmt.Sprint("go-", i)}))
		s.OnPush(func(p baton.Push) { pushes <- string(p.Payload) })
		sessions = append(sessions, s)
	}
	for round := int64(1); ; round++ {
		for _, s := range sessions {
			incr(ctx, s, round)
			sent := s.ID() + " " + strconv.FormatInt(round, 10)
			check(s.Push(ctx, []byte(sent)))
			if got := <-pushes; got != sent {
				log.Fatalf("received the push %q, want %q", got, sent)
			}
		}
		visit(ctx, c, "")
		visit(ctx, c, fmt.Sprint("visit-", round))
		fmt.Println(round)
		time.Sleep(20 * time.Millisecond)
	}
}
