// Package chat is the application of cmd/node. A client sends prompts on a stream, gets each answer token by token, and
// is billed for the tokens. In place of a language model, a task repeats the prompt word by word.
//
// When the client has ended its prompts, the stream closes after the last answer.
//
// Nothing here handles a move or a crash. Each hook takes effect once, and each token commits with its checkpoint.
package chat

import (
	"strings"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
)

var (
	// Stream carries prompts to the session, and the tokens of their answers to the client.
	Stream = baton.Stream[struct{}, string, Token]("chat")
	// Billed returns the number of tokens that the session's closed streams have sent.
	Billed = baton.Method[struct{}, uint64]("billed")
)

// Token is one word of an answer.
type Token struct {
	Text   string `json:"text"`
	Worker string `json:"worker"` // the name of the node that has produced the token
}

// conversation is the data of a stream.
type conversation struct {
	IsLastAnswer bool `json:"is_last_answer"` // the client has ended its prompts
}

// tokenEvery is the time that the stand-in for a model takes for one token.
const tokenEvery = 80 * time.Millisecond

// usage counts what a session is billed for, by unit.
var usage = handlers.Map[uint64]("usage")

// Handle adds the application to mux. worker is the name of this node.
func Handle(mux *handlers.Mux, worker string) {
	answer := handlers.Task(mux, "answer", model{worker}.answer, endAnswer)
	handlers.HandleStream(mux, Stream, handlers.StreamHooks[struct{}, string, Token]{
		Message: func(tx *handlers.Tx, s *handlers.Stream[Token], prompt string) error {
			err := answer.WithKey(s.ID()).Start(tx, prompt)
			if baton.CodeOf(err) == baton.CodeTaskRunning {
				return handlers.ErrLater // one answer at a time
			}
			return err
		},
		End: func(tx *handlers.Tx, s *handlers.Stream[Token]) error {
			progress, err := answer.WithKey(s.ID()).Progress(tx, nil)
			switch {
			case err != nil:
				return err
			case progress.Running:
				return s.SetData(conversation{IsLastAnswer: true})
			}
			return s.Close()
		},
		Close: func(tx *handlers.Tx, s *handlers.Stream[Token], _ handlers.StreamEnd) error {
			answer.WithKey(s.ID()).Cancel(tx) // the client may have left during an answer
			return bill(tx, s)
		},
	})
	handlers.HandleRead(mux, Billed, func(v *handlers.View, _ struct{}) (uint64, error) {
		tokens, _, err := usage.Get(v, "tokens")
		return tokens, err
	})
}

// model stands in for a language model on one node.
type model struct{ worker string }

// answer is the task that sends the answer to a prompt. Its key is the id of the stream, and its checkpoint is the number
// of tokens that it has sent. If its node is lost, the next attempt continues on another node, after the last committed token.
func (m model) answer(t *handlers.TaskCtx, prompt string) (struct{}, error) {
	var sent int
	if _, err := t.Resume(&sent); err != nil {
		return struct{}{}, err
	}
	stream := handlers.TaskStream(t, Stream, t.Key())
	for _, word := range strings.Fields(prompt)[sent:] {
		select {
		case <-time.After(tokenEvery):
		case <-t.Done():
			return struct{}{}, t.Err()
		}
		sent++
		if err := stream.Send(Token{Text: word, Worker: m.worker}, sent); err != nil {
			return struct{}{}, err
		}
	}
	return struct{}{}, nil
}

// endAnswer is the result handler of the task. If the task has failed for good, the client gets that failure. After the
// last answer it gets a clean end.
func endAnswer(tx *handlers.Tx, _ struct{}, failure error) error {
	s, isOpen := handlers.FindStream(tx, Stream, tx.TaskKey())
	if !isOpen {
		return nil
	}
	if failure != nil {
		return s.Fail(failure)
	}
	var c conversation
	if err := s.Data(&c); err != nil || !c.IsLastAnswer {
		return err
	}
	return s.Close()
}

// bill adds a stream's tokens to the session's usage. It runs once for each stream, however the stream has ended.
func bill(tx *handlers.Tx, s *handlers.Stream[Token]) error {
	tokens, _, err := usage.Get(tx, "tokens")
	if err != nil {
		return err
	}
	return usage.Set(tx, "tokens", tokens+s.Sent())
}
