// The code of docs/guides/streams.md.

package guides

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
)

// The types are those of the argument, of the client's messages, and of the session's messages.
var (
	Talk   = baton.Stream[struct{}, string, string]("talk")
	Answer = baton.Stream[string, struct{}, string]("answer")
)

// HandleTalk echoes each message.
func HandleTalk(mux *handlers.Mux) {
	mux.HandleType("chat:", handlers.SessionType{TTL: 24 * time.Hour}) // without a type, a user may delete her session

	handlers.HandleStream(mux, Talk, handlers.StreamHooks[struct{}, string, string]{
		Message: func(tx *handlers.Tx, s *handlers.Stream[string], text string) error {
			if _, err := tx.Incr("heard", 1); err != nil {
				return err
			}
			return s.Send(text)
		},
		End: func(tx *handlers.Tx, s *handlers.Stream[string]) error { return s.Close() },
	})
}

// SayHello is a client that sends one message, and prints the replies.
func SayHello(ctx context.Context, session *baton.Session) error {
	s, err := Talk.Open(ctx, session, struct{}{})
	if err != nil {
		return err
	}
	defer s.Close(ctx)
	if err := s.Send(ctx, "Hello"); err != nil {
		return err
	}
	s.CloseSend()
	for text, err := range s.All(ctx) {
		if err != nil {
			return err
		}
		fmt.Println(text)
	}
	return nil
}

// Produce tokens in a task

// HandleAnswer streams the tokens of generate, which stands for your language model.
func HandleAnswer(mux *handlers.Mux, generate func(ctx context.Context, prompt string, skip int) iter.Seq2[string, error]) {
	run := func(t *handlers.TaskCtx, prompt string) (_ struct{}, err error) {
		var sent int
		if _, err := t.Resume(&sent); err != nil {
			return struct{}{}, err
		}
		for token, err := range generate(t, prompt, sent) { // skips that many tokens
			sent++
			if err == nil {
				err = handlers.TaskStream(t, Answer, t.Key()).Send(token, sent)
			}
			if err != nil {
				return struct{}{}, err
			}
		}
		return struct{}{}, nil
	}
	done := func(tx *handlers.Tx, _ struct{}, err error) error {
		if s, isOpen := handlers.FindStream(tx, Answer, tx.TaskKey()); isOpen {
			return s.Fail(err) // closes the stream cleanly if err is nil
		}
		return nil
	}
	write := handlers.Task(mux, "write", run, done)

	hooks := handlers.StreamHooks[string, struct{}, string]{
		Open: func(tx *handlers.Tx, s *handlers.Stream[string], prompt string) error {
			return write.WithKey(s.ID()).Start(tx, prompt)
		},
	}

	// How a stream ends
	hooks.Close = func(tx *handlers.Tx, s *handlers.Stream[string], end handlers.StreamEnd) error {
		if end.Reason != handlers.StreamDone {
			write.WithKey(s.ID()).Cancel(tx)
		}
		_, err := tx.Incr("billed", int64(s.Sent()))
		return err
	}
	handlers.HandleStream(mux, Answer, hooks)
}
