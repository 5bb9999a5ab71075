package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/sashabaranov/go-openai"
	"github.com/sashabaranov/go-openai/jsonschema"

	"github.com/baton-cluster/baton/handlers"
)

var sendEmail = openai.Tool{Type: openai.ToolTypeFunction, Function: &openai.FunctionDefinition{
	Name:        "send_email",
	Description: "Sends an email, after the user has approved it.",
	Parameters: jsonschema.Definition{
		Type:     jsonschema.Object,
		Required: []string{"to", "text"},
		Properties: map[string]jsonschema.Definition{
			"to": {Type: jsonschema.String}, "text": {Type: jsonschema.String},
		},
	},
}}

// openAIModel returns the model of that name at an OpenAI-compatible service.
func openAIModel(config openai.ClientConfig, name string) model {
	client := openai.NewClientWithConfig(config)
	return func(ctx context.Context, messages []message, draft string, emit func(string) error) ([]openai.ToolCall, error) {
		if draft != "" {
			messages = append(messages, message{Role: "assistant", Content: draft},
				message{Role: "user", Content: "Your message was cut off. Continue exactly where it ends, and repeat nothing."})
		}
		stream, err := client.CreateChatCompletionStream(ctx, openai.ChatCompletionRequest{
			Model: name, Messages: messages, Tools: []openai.Tool{sendEmail}, ParallelToolCalls: false,
		})
		if e, ok := errors.AsType[*openai.APIError](err); ok && e.HTTPStatusCode < 500 && e.HTTPStatusCode != http.StatusTooManyRequests {
			return nil, handlers.Permanent(err)
		} else if err != nil {
			return nil, err
		}
		defer stream.Close()
		return readAnswer(stream, emit)
	}
}

func readAnswer(stream *openai.ChatCompletionStream, emit func(string) error) (calls []openai.ToolCall, _ error) {
	for {
		chunk, err := stream.Recv()
		if err != nil { // also io.EOF: a whole answer ends with a finish reason
			return nil, err
		}
		for _, choice := range chunk.Choices {
			if token := choice.Delta.Content; token != "" {
				if err := emit(token); err != nil {
					return nil, err
				}
			}
			for _, part := range choice.Delta.ToolCalls {
				if calls == nil {
					calls = []openai.ToolCall{{ID: part.ID, Type: part.Type, Function: part.Function}}
				} else if part.Index == nil || *part.Index == 0 {
					calls[0].Function.Arguments += part.Function.Arguments
				}
			}
			if choice.FinishReason != "" {
				return calls, nil
			}
		}
	}
}

// scriptedModel answers without a service, slowly enough to kill a node meanwhile.
func scriptedModel(ctx context.Context, messages []message, draft string, emit func(string) error) (calls []openai.ToolCall, _ error) {
	last := messages[len(messages)-1]
	text := "No model is configured, so I count. Mention an email, and I will ask to send one."
	switch {
	case last.Role == "tool":
		text = last.Content
	case strings.Contains(strings.ToLower(last.Content), "mail"):
		text = "May I send this?"
		calls = []openai.ToolCall{
			{ID: "1", Function: openai.FunctionCall{Name: sendEmail.Function.Name, Arguments: "To ada@example.com: Hello!"}},
		}
	default:
		for i := range 200 {
			text += fmt.Sprint(" ", i+1)
		}
	}
	for token := range strings.SplitAfterSeq(strings.TrimPrefix(text, draft), " ") {
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		if err := emit(token); err != nil {
			return nil, err
		}
	}
	return calls, nil
}
