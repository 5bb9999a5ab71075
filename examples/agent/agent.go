package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/sashabaranov/go-openai"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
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
	Earlier = baton.Method[int64, []message]("earlier") // returns the last messages before the given number
	Changed = baton.Topic[Status]("changed")
	Tokens  = baton.TaskOutput[string]("answer") // the key is the number of the message before the answer
)

// Status is the step that a chat is at.
type Status string

// The steps of a chat.
const (
	Idle      Status = ""
	Answering Status = "answering"
	Approval  Status = "approval"
	Sending   Status = "sending"
)

// Snapshot is the end of a chat, with the beginning of its running answer.
type Snapshot struct {
	Messages []message `json:"messages"`
	Last     int64     `json:"last"` // the number of the last message, from 1
	Status   Status    `json:"status"`
	Draft    string    `json:"draft"`
	Tokens   uint64    `json:"tokens"` // the number of tokens in Draft
}

// The state of a session. A turn appends to the list, so its cost does not depend on the length of the chat.
var (
	messages = handlers.List[message]("messages")
	status   = handlers.Key[Status]("status")
)

// recentMax bounds the messages that the model gets, and that a page gets at once.
const recentMax = 20

// recent returns the last messages before a number, the oldest first. 0 stands for the end of the chat.
func recent(from handlers.Source, before int64) ([]message, error) {
	page, err := messages.Read(from, handlers.Span{Before: before, Limit: recentMax, Reverse: true})
	slices.Reverse(page.Items)
	return page.Values(), err
}

// A model streams its next message to emit, and returns the tool call that ends the message, if any.
// draft is the beginning of the message from an earlier attempt, which the model continues.
type model func(ctx context.Context, messages []message, draft string, emit func(token string) error) ([]openai.ToolCall, error)

// A mailer sends an email.
type mailer func(ctx context.Context, idempotencyKey, email string) error

type agent struct {
	answer handlers.TypedTask[none]
	send   handlers.TypedTask[string]
}

func newMux(m model, mail mailer) *handlers.Mux {
	mux, a := handlers.NewMux(), &agent{}
	a.answer = handlers.Task(mux, "answer", m.writeAnswer, a.answered)
	a.send = handlers.Task(mux, "send", func(t *handlers.TaskCtx, email string) (none, error) {
		return none{}, mail(t, t.IdempotencyKey(), email)
	}, a.sent)
	handlers.Handle(mux, Ask, a.ask)
	handlers.Handle(mux, Decide, a.decide)
	handlers.Handle(mux, Stop, a.stop)
	handlers.HandleRead(mux, Look, a.look)
	handlers.HandleRead(mux, Earlier, func(v *handlers.View, before int64) ([]message, error) { return recent(v, before) })
	return mux
}

func (a *agent) ask(tx *handlers.Tx, question string) (none, error) {
	return none{}, a.step(tx, Idle, Answering, message{Role: "user", Content: question})
}

// checkpointEvery is the number of tokens between checkpoints, and so the most that a crash discards.
const checkpointEvery = 20

// writeAnswer is the task that calls the model. It runs beside the session.
func (m model) writeAnswer(t *handlers.TaskCtx, _ none) (answer message, err error) {
	history, err := recent(t, 0)
	if err != nil {
		return answer, err
	}
	if len(history) > 1 && history[0].Role == "tool" { // a model refuses a result without its call
		history = history[1:]
	}
	answer.Role = "assistant"
	if _, err := t.Resume(&answer.Content); err != nil {
		return answer, err
	}
	// Checkpoints restart the limits of a task. A person waits for this one, so it has total limits too.
	if t.Attempt() > 5 {
		return answer, handlers.Permanent(errors.New("the model keeps failing"))
	}
	ctx, cancel := context.WithCancel(t)
	defer cancel()
	defer time.AfterFunc(10*time.Minute, cancel).Stop()
	tokens := 0
	answer.ToolCalls, err = m(ctx, history, answer.Content, func(token string) error {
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

func (a *agent) answered(tx *handlers.Tx, answer message, err error) error {
	switch {
	case err != nil:
		return a.step(tx, Answering, Idle, message{Role: "assistant", Content: fmt.Sprintf("(The model failed: %v)", err)})
	case len(answer.ToolCalls) > 0:
		return a.step(tx, Answering, Approval, answer)
	}
	return a.step(tx, Answering, Idle, answer)
}

func (a *agent) decide(tx *handlers.Tx, approved bool) (none, error) {
	if approved {
		return none{}, a.step(tx, Approval, Sending)
	}
	return none{}, a.step(tx, Approval, Answering, message{Role: "tool", Content: "The user declined."})
}

func (a *agent) sent(tx *handlers.Tx, _ none, err error) error {
	result := "The email was sent."
	if err != nil {
		result = fmt.Sprintf("Sending failed: %v", err)
	}
	return a.step(tx, Sending, Answering, message{Role: "tool", Content: result})
}

func (a *agent) stop(tx *handlers.Tx, _ none) (none, error) {
	last, err := messages.Last(tx)
	if err != nil || !a.answerAfter(last).Cancel(tx) {
		return none{}, err
	}
	return none{}, a.step(tx, Answering, Idle, message{Role: "assistant", Content: "(Stopped.)"})
}

func (a *agent) look(v *handlers.View, _ none) (s Snapshot, err error) {
	if s.Messages, err = recent(v, 0); err != nil {
		return s, err
	}
	if s.Last, err = messages.Last(v); err != nil {
		return s, err
	}
	if s.Status, err = status.Get(v); err != nil {
		return s, err
	}
	progress, err := a.answerAfter(s.Last).Progress(v, &s.Draft)
	s.Tokens = progress.Outputs
	return s, err
}

// answerAfter returns the task that writes the message after the one with the given number.
func (a *agent) answerAfter(last int64) handlers.TypedTask[none] {
	return a.answer.WithKey(strconv.FormatInt(last, 10))
}

// step changes the chat's status, adds messages, and starts the task of the new status. All of that
// commits together, or not at all.
func (a *agent) step(tx *handlers.Tx, from, to Status, added ...message) error {
	switch now, err := status.Get(tx); {
	case err != nil:
		return err
	case now != from:
		return baton.AppError("not_now", fmt.Sprintf("the chat's status is %q", now))
	}
	last, err := messages.Last(tx)
	if err != nil {
		return err
	}
	var call openai.ToolCall // that waits for its result
	if from == Approval || from == Sending {
		m, _, err := messages.Get(tx, last)
		if err != nil {
			return err
		}
		call = m.ToolCalls[0]
	}
	for _, m := range added {
		m.ToolCallID = call.ID
		if last, err = messages.Append(tx, m); err != nil {
			return err
		}
	}
	switch to {
	case Answering:
		err = a.answerAfter(last).Start(tx, none{})
	case Sending:
		err = a.send.Start(tx, call.Function.Arguments)
	}
	return errors.Join(err, status.Set(tx, to), Changed.Push(tx, to))
}
