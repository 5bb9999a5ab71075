package main

import (
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
)

var (
	echoCall   = baton.Method[string, string]("echo")
	echoStream = baton.Stream[struct{}, string, string]("echoes")
	// tokenStream has tokens until its client closes it. Its argument is the time between two of them.
	tokenStream = baton.Stream[time.Duration, string, string]("tokens")
)

// newApp returns the nodes' handlers. The call and the echo do the same work.
func newApp() *handlers.Mux {
	mux := handlers.NewMux()
	handlers.Handle(mux, echoCall, func(tx *handlers.Tx, text string) (string, error) {
		_, err := tx.Incr("count", 1)
		return text, err
	})
	handlers.HandleStream(mux, echoStream, handlers.StreamHooks[struct{}, string, string]{
		Message: func(tx *handlers.Tx, s *handlers.Stream[string], text string) error {
			if _, err := tx.Incr("count", 1); err != nil {
				return err
			}
			return s.Send(text)
		},
	})
	tokens := handlers.Task(mux, "tokens", sendTokens, func(*handlers.Tx, struct{}, error) error { return nil })
	handlers.HandleStream(mux, tokenStream, handlers.StreamHooks[time.Duration, string, string]{
		Open: func(tx *handlers.Tx, s *handlers.Stream[string], interval time.Duration) error {
			return tokens.WithKey(s.ID()).Start(tx, interval)
		},
	})
	return mux
}

// sendTokens sends to the stream that is the task's key, until that closes.
func sendTokens(t *handlers.TaskCtx, interval time.Duration) (struct{}, error) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	stream := handlers.TaskStream(t, tokenStream, t.Key())
	var sent int
	_, err := t.Resume(&sent)
	for err == nil {
		<-ticker.C
		sent++
		err = stream.Send("token", sent)
	}
	return struct{}{}, err
}
