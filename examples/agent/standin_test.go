package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/sashabaranov/go-openai"
)

// standIn is an OpenAI-compatible service. Its answer to a question is the numbers up to tokens.
type standIn struct {
	tokens   int
	every    time.Duration
	padding  int   // the number of spaces that each token gets
	refusals []int // the status codes of its first responses

	calls, cancelled atomic.Int32
}

func count(to int) (tokens []string) {
	for i := range to {
		tokens = append(tokens, fmt.Sprint(i, " "))
	}
	return tokens
}

func (s *standIn) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var req openai.ChatCompletionRequest
	if err := json.NewDecoder(r.Body).Decode(&req); err != nil || !req.Stream {
		http.Error(w, "not a streaming request", http.StatusBadRequest)
		return
	}
	if n := int(s.calls.Add(1)); n <= len(s.refusals) {
		http.Error(w, `{"error":{"message":"refused"}}`, s.refusals[n-1])
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	send := func(delta openai.ChatCompletionStreamChoiceDelta, finish openai.FinishReason) {
		chunk, _ := json.Marshal(
			openai.ChatCompletionStreamResponse{Choices: []openai.ChatCompletionStreamChoice{{Delta: delta, FinishReason: finish}}},
		)
		fmt.Fprintf(w, "data: %s\n\n", chunk)
		w.(http.Flusher).Flush()
	}
	tokens := count(s.tokens)
	switch last := req.Messages[len(req.Messages)-1]; {
	case last.Role == "tool":
		tokens = []string{last.ToolCallID, ": ", last.Content}
	case strings.Contains(last.Content, "cut off"):
		tokens = tokens[len(strings.Fields(req.Messages[len(req.Messages)-2].Content)):]
	case strings.Contains(last.Content, "email"):
		tokens = nil
		for _, call := range []openai.ToolCall{
			{ID: "call-1", Type: openai.ToolTypeFunction, Function: openai.FunctionCall{Name: "send_email", Arguments: `{"to":`}},
			{Function: openai.FunctionCall{Arguments: `"bob"}`}},
		} {
			send(openai.ChatCompletionStreamChoiceDelta{ToolCalls: []openai.ToolCall{call}}, "")
		}
	}
	for _, token := range tokens {
		select {
		case <-time.After(s.every):
			send(openai.ChatCompletionStreamChoiceDelta{Content: token + strings.Repeat(" ", s.padding)}, "")
		case <-r.Context().Done():
			s.cancelled.Add(1)
			return
		}
	}
	send(openai.ChatCompletionStreamChoiceDelta{}, openai.FinishReasonStop)
	fmt.Fprint(w, "data: [DONE]\n\n")
}
