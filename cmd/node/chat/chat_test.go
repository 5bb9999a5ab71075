package chat_test

import (
	"strings"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/cmd/node/chat"
	"github.com/baton-cluster/baton/handlers"
)

func newMux() *handlers.Mux {
	mux := handlers.NewMux()
	chat.Handle(mux, "test")
	return mux
}

// The client sends both prompts and its end at once, so all three meet a running answer.
func TestAnswersAreWholeAndBilledOnceAfterACrash(t *testing.T) {
	batontest.Run(t, newMux, func(t *testing.T, c *batontest.Cluster) {
		session := c.Open("ada", baton.OpenOptions{})
		stream, err := chat.Stream.Open(t.Context(), session.Session, struct{}{})
		if err != nil {
			t.Fatal(err)
		}
		for _, prompt := range []string{"one two three", "four five"} {
			if err := stream.Send(t.Context(), prompt); err != nil {
				t.Fatal(err)
			}
		}
		stream.CloseSend()

		var words []string
		for token, err := range stream.All(t.Context()) {
			if err != nil {
				t.Fatal(err)
			}
			words = append(words, token.Text)
			if token.Text == "two" {
				c.CrashOwner(session.ID())
			}
		}
		if text := strings.Join(words, " "); text != "one two three four five" {
			t.Errorf("the text is %q", text)
		}
		c.Settle()
		if billed := batontest.Query(session, chat.Billed, struct{}{}); billed != 5 {
			t.Errorf("%d tokens were billed, want 5", billed)
		}
	})
}
