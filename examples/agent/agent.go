package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/sashabaranov/go-openai"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/server"
)

type (
	message = openai.ChatCompletionMessage
	none    = struct{}
)

// The interface of a chat. A session is one chat.
var (
	Ask     = baton.Method[string, none]("ask")
	Decide  = baton.Method[bool, none]("decide") // approves or declines the email in the last message
	Stop    = baton.Method[none, none]("stop")
	Look    = baton.Method[none, Snapshot]("look")
	Changed = baton.Topic[Status]("changed")
	Tokens  = baton.TaskOutput[string]("answer") // the key is the answer's index in Chat.Messages
)

// Chat is the state of a session.
type Chat struct {
	Messages []message `json:"messages"`
	Status   Status    `json:"status"`
}

// Status is the step that a chat is at.
type Status string

// The steps of a chat.
const (
	Idle      Status = ""
	Answering Status = "answering"
	Approval  Status = "approval"
	Sending   Status = "sending"
)

// Snapshot is a chat with the beginning of its running answer.
type Snapshot struct {
	Chat
	Draft  string `json:"draft"`
	Tokens uint64 `json:"tokens"` // the number of tokens in Draft
}

var chat = server.Key[Chat]("chat")

// A model streams its next message to emit, and returns the tool call that ends the message, if any.
// draft is the beginning of the message from an earlier attempt, which the model continues.
type model func(ctx context.Context, messages []message, draft string, emit func(token string) error) ([]openai.ToolCall, error)

// A mailer sends an email.
type mailer func(ctx context.Context, idempotencyKey, email string) error

type agent struct {
	answer server.TypedTask[[]message]
	send   server.TypedTask[string]
}

func newMux(m model, mail mailer) *server.Mux {
	mux, a := server.NewMux(), &agent{}
	a.answer = server.Task(mux, "answer", m.writeAnswer, a.answered)
	a.send = server.Task(mux, "send", func(t *server.TaskCtx, email string) (none, error) {
		return none{}, mail(t, t.IdempotencyKey(), email)
	}, a.sent)
	server.Handle(mux, Ask, a.ask)
	server.Handle(mux, Decide, a.decide)
	server.Handle(mux, Stop, a.stop)
	server.HandleRead(mux, Look, a.look)
	return mux
}

func (a *agent) ask(tx *server.Tx, question string) (none, error) {
	return none{}, a.step(tx, Idle, Answering, message{Role: "user", Content: question})
}

// checkpointEvery is the number of tokens between checkpoints, and so the most that a crash discards.
const checkpointEvery = 20

// writeAnswer is the task that calls the model. It runs beside the session.
func (m model) writeAnswer(t *server.TaskCtx, messages []message) (answer message, err error) {
	answer.Role = "assistant"
	if _, err := t.Resume(&answer.Content); err != nil {
		return answer, err
	}
	tokens := 0
	answer.ToolCalls, err = m(t, messages, answer.Content, func(token string) error {
		answer.Content += token
		if err := t.Emit(token); err != nil {
			return err
		}
		if tokens++; tokens%checkpointEvery != 0 {
			return nil
		}
		return t.Checkpoint(answer.Content)
	})
	return answer, err
}

func (a *agent) answered(tx *server.Tx, answer message, err error) error {
	switch {
	case err != nil:
		return a.step(tx, Answering, Idle, message{Role: "assistant", Content: fmt.Sprintf("(The model failed: %v)", err)})
	case len(answer.ToolCalls) > 0:
		return a.step(tx, Answering, Approval, answer)
	}
	return a.step(tx, Answering, Idle, answer)
}

func (a *agent) decide(tx *server.Tx, approved bool) (none, error) {
	if approved {
		return none{}, a.step(tx, Approval, Sending)
	}
	return none{}, a.step(tx, Approval, Answering, message{Role: "tool", Content: "The user declined."})
}

func (a *agent) sent(tx *server.Tx, _ none, err error) error {
	result := "The email was sent."
	if err != nil {
		result = fmt.Sprintf("Sending failed: %v", err)
	}
	return a.step(tx, Sending, Answering, message{Role: "tool", Content: result})
}

func (a *agent) stop(tx *server.Tx, _ none) (none, error) {
	c, err := chat.Get(tx)
	if err != nil || !a.answerOf(c).Cancel(tx) {
		return none{}, err
	}
	return none{}, a.step(tx, Answering, Idle, message{Role: "assistant", Content: "(Stopped.)"})
}

func (a *agent) look(v *server.View, _ none) (s Snapshot, err error) {
	if s.Chat, err = chat.Get(v); err != nil {
		return s, err
	}
	progress, err := a.answerOf(s.Chat).Progress(v, &s.Draft)
	s.Tokens = progress.Outputs
	return s, err
}

// answerOf returns the task that writes a chat's next message.
func (a *agent) answerOf(c Chat) server.TypedTask[[]message] {
	return a.answer.WithKey(strconv.Itoa(len(c.Messages)))
}

// step changes the chat's status, adds messages, and starts the task of the new status. All of that
// commits together, or not at all.
func (a *agent) step(tx *server.Tx, from, to Status, added ...message) error {
	c, err := chat.Get(tx)
	if err != nil {
		return err
	}
	if c.Status != from {
		return baton.AppError("not_now", fmt.Sprintf("the chat's status is %q", c.Status))
	}
	var call openai.ToolCall // that waits for its result
	if from == Approval || from == Sending {
		call = c.Messages[len(c.Messages)-1].ToolCalls[0]
	}
	for _, m := range added {
		m.ToolCallID = call.ID
		c.Messages = append(c.Messages, m)
	}
	switch c.Status = to; to {
	case Answering:
		err = a.answerOf(c).Start(tx, c.Messages)
	case Sending:
		err = a.send.Start(tx, call.Function.Arguments)
	}
	return errors.Join(err, chat.Set(tx, c), Changed.Push(tx, to))
}
