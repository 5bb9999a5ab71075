package lines

import (
	"context"
	"fmt"
	"iter"
	"log"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
)

// page.mjs has the same numbers.
const (
	tokenCount = 40
	roundCount = 10
	largeBytes = 80_000 // ten seconds at 64 kbit/s
)

var (
	// add and echo answer with their input, after the number of their calls or messages so far.
	add  = baton.Method[string, string]("add")
	echo = baton.Stream[int, string, string]("echo")
	// last returns the last reply of add.
	last = baton.Method[int, string]("last")
	// tokens counts to its argument, in ten steps a second.
	tokens = baton.Stream[int, struct{}, int]("tokens")
)

func newMux() *handlers.Mux {
	mux := handlers.NewMux()
	handlers.Handle(mux, add, func(tx *handlers.Tx, text string) (string, error) {
		n, err := tx.Incr("calls", 1)
		if err != nil {
			return "", err
		}
		reply := fmt.Sprint(n, text)
		return reply, tx.Put("last", []byte(reply))
	})
	handlers.HandleRead(mux, last, func(v *handlers.View, _ int) (string, error) {
		reply, _ := v.Get("last")
		return string(reply), nil
	})
	handlers.HandleStream(mux, echo, handlers.StreamHooks[int, string, string]{
		Message: func(_ *handlers.Tx, s *handlers.Stream[string], text string) error {
			return s.Send(fmt.Sprint(s.Sent()+1, text))
		},
	})
	count := handlers.Task(mux, "count", func(t *handlers.TaskCtx, total int) (sent int, err error) {
		for _, err = t.Resume(&sent); err == nil && sent < total; {
			time.Sleep(100 * time.Millisecond)
			sent++
			err = handlers.TaskStream(t, tokens, t.Key()).Send(sent, sent)
		}
		return sent, err
	}, func(*handlers.Tx, int, error) error { return nil })
	handlers.HandleStream(mux, tokens, handlers.StreamHooks[int, struct{}, int]{
		Open: func(tx *handlers.Tx, s *handlers.Stream[int], total int) error {
			return count.WithKey(s.ID()).Start(tx, total)
		},
	})
	return mux
}

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func expect[T comparable](got, want T) {
	if got != want {
		log.Fatalf("got %.20v, want %.20v", got, want)
	}
}

// awaitFault returns when the test has caused the fault of the line, if it has one.
func awaitFault() {
	fmt.Println("halfway")
	must(fmt.Scanln())
}

// runGoClient first only reads a stream. Then it calls, follows and streams in rounds, the last of which has large values.
func runGoClient(nodes []string, pki string) {
	ctx, cancel := context.WithTimeout(context.Background(), hangLimit)
	defer cancel()
	var wasAttached atomic.Bool
	client := must(baton.Dial(ctx, baton.ClientConfig{Addrs: nodes, PKI: pki, OnAttempt: func(a baton.Attempt) {
		if a.Err != nil {
			fmt.Println(a.Err)
		} else if wasAttached.Swap(true) {
			fmt.Println("reconnected")
		}
	}}))
	defer client.Close()
	fmt.Println("dialled")
	session := must(client.Open(ctx, baton.OpenOptions{}))
	session.OnOffline(func(isOffline bool) { fmt.Println("offline", isOffline) })

	counted := must(tokens.Open(ctx, session, tokenCount))
	for n := 1; n <= tokenCount; n++ {
		expect(must(counted.Recv(ctx)), n)
		if n == tokenCount/2 {
			awaitFault()
		}
	}

	echoes := must(echo.Open(ctx, session, 0))
	next, stop := iter.Pull2(last.Follow(ctx, session, 0))
	defer stop()
	followed := func() string {
		reply, err, _ := next()
		return must(reply, err)
	}
	expect(followed(), "")
	for n := 1; n <= roundCount; n++ {
		text := "x"
		switch n {
		case roundCount / 2:
			awaitFault()
		case roundCount:
			text = strings.Repeat("x", largeBytes)
		}
		want := strconv.Itoa(n) + text
		expect(must(add.Call(ctx, session, text)), want)
		expect(followed(), want)
		expect(echoes.Send(ctx, text), nil)
		expect(must(echoes.Recv(ctx)), want)
	}
}
