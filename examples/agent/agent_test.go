package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/sashabaranov/go-openai"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
)

// runAgent runs a test with one open chat, whose model is service.
func runAgent(t *testing.T, service *standIn, mail mailer, test func(*testing.T, *batontest.Cluster, *batontest.Session)) {
	config := openai.DefaultConfig("key")
	config.HTTPClient = batontest.HTTPClient(service)
	app := func() *handlers.Mux { return newMux(openAIModel(config, "model"), mail) }
	batontest.Run(t, app, func(t *testing.T, c *batontest.Cluster) { test(t, c, c.Open("ada", baton.OpenOptions{})) })
}

func want[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Fatalf("%s: %v, want %v", what, got, want)
	}
}

// transcript returns the texts of the chat's messages.
func transcript(s *batontest.Session) (texts []string) {
	for _, m := range batontest.Query(s, Look, none{}).Messages {
		texts = append(texts, m.Content)
	}
	return texts
}

func TestAnswerContinuesThroughMove(t *testing.T) {
	service := &standIn{tokens: 60, every: time.Second}
	runAgent(t, service, nil, func(t *testing.T, c *batontest.Cluster, s *batontest.Session) {
		batontest.Call(s, Ask, "why?")
		c.Advance(25 * time.Second)
		c.Move(s.ID())
		want(t, "draft", batontest.Query(s, Look, none{}).Draft, strings.Join(count(20), ""))
		_, err := Ask.Call(t.Context(), s, "and why?")
		want(t, "a second question", baton.AppCode(err), "not_now")
		c.AwaitTasks(s.ID())
		want(t, "tokens", batontest.Emitted(s, Tokens, "1"), count(60))
		want(t, "chat", transcript(s), []string{"why?", strings.Join(count(60), "")})
		want(t, "model calls", service.calls.Load(), 1)
	})
}

func TestAnswerResumesAfterCrash(t *testing.T) {
	runAgent(t, &standIn{tokens: 60, every: time.Second}, nil, func(t *testing.T, c *batontest.Cluster, s *batontest.Session) {
		batontest.Call(s, Ask, "why?")
		c.Advance(25 * time.Second)
		want(t, "tokens", batontest.Emitted(s, Tokens, "1"), count(25))
		c.CrashOwner(s.ID())
		want(t, "tokens after the crash", batontest.Emitted(s, Tokens, "1"), count(20))
		c.AwaitTasks(s.ID())
		want(t, "tokens at the end", batontest.Emitted(s, Tokens, "1"), count(60))
		want(t, "chat", transcript(s), []string{"why?", strings.Join(count(60), "")})
	})
}

func TestStop(t *testing.T) {
	service := &standIn{tokens: 60, every: time.Second}
	runAgent(t, service, nil, func(t *testing.T, c *batontest.Cluster, s *batontest.Session) {
		batontest.Call(s, Ask, "why?")
		c.Advance(3 * time.Second)
		batontest.Call(s, Stop, none{})
		c.Advance(time.Hour)
		want(t, "tokens", batontest.Emitted(s, Tokens, "1"), count(3))
		want(t, "chat", transcript(s), []string{"why?", "(Stopped.)"})
		want(t, "cancelled model calls", service.cancelled.Load(), 1)
	})
}

func TestApproval(t *testing.T) {
	var keys, emails []string
	mail := func(_ context.Context, key, email string) error {
		if keys, emails = append(keys, key), append(emails, email); len(keys) == 1 {
			return errors.New("try again")
		}
		return nil
	}
	runAgent(t, &standIn{}, mail, func(t *testing.T, c *batontest.Cluster, s *batontest.Session) {
		for _, approved := range []bool{false, true} {
			batontest.Call(s, Ask, "email Bob")
			c.Advance(24 * time.Hour)
			c.CrashOwner(s.ID())
			want(t, "status", batontest.Query(s, Look, none{}).Status, Approval)
			want(t, "emails before an approval", len(emails), 0)
			batontest.Call(s, Decide, approved)
			c.AwaitTasks(s.ID())
		}
		want(t, "chat", transcript(s), []string{
			"email Bob", "", "The user declined.", "call-1: The user declined.",
			"email Bob", "", "The email was sent.", "call-1: The email was sent.",
		})
		want(t, "attempts to send", emails, []string{`{"to":"bob"}`, `{"to":"bob"}`})
		want(t, "idempotency key of the retry", keys[1], keys[0])
		_, err := Decide.Call(t.Context(), s, true)
		want(t, "a second approval", baton.AppCode(err), "not_now")
	})
}

func TestModelFailures(t *testing.T) {
	service := &standIn{tokens: 1, refusals: []int{http.StatusUnauthorized, http.StatusTooManyRequests, http.StatusBadGateway}}
	runAgent(t, service, nil, func(t *testing.T, c *batontest.Cluster, s *batontest.Session) {
		for range 2 {
			batontest.Call(s, Ask, "why?")
			c.AwaitTasks(s.ID())
		}
		texts := transcript(s)
		want(t, "the refusal is shown", strings.Contains(texts[1], "401"), true)
		want(t, "the answer after two retries", texts[3], "0 ")
	})
}

func TestScriptedModel(t *testing.T) {
	batontest.Run(t, func() *handlers.Mux { return newMux(scriptedModel, nil) }, func(t *testing.T, c *batontest.Cluster) {
		s := c.Open("", baton.OpenOptions{})
		for range 2 {
			batontest.Call(s, Ask, "why?")
			c.Advance(5 * time.Second)
			if len(transcript(s)) == 1 {
				c.CrashOwner(s.ID())
			}
			c.AwaitTasks(s.ID())
		}
		want(t, "the answer with a crash", transcript(s)[1], transcript(s)[3])
	})
}
