// Command agent is a chat with a language model that may send email, if its user approves. Answers
// continue through deploys and crashes of its servers.
//
//	go run ./examples/agent dev
//
// It uses the OpenAI-compatible service that OPENAI_API_KEY, OPENAI_BASE_URL and OPENAI_MODEL name.
// Without a key or a URL, a scripted model answers.
package main

import (
	"cmp"
	"context"
	"embed"
	"io/fs"
	"log/slog"
	"os"

	"github.com/sashabaranov/go-openai"

	"github.com/baton-cluster/baton/cli"
)

//go:embed page
var files embed.FS

func main() {
	page, _ := fs.Sub(files, "page")
	cli.Main(newMux(modelFromEnv(), logEmail), cli.Page(page))
}

func modelFromEnv() model {
	key, url := os.Getenv("OPENAI_API_KEY"), os.Getenv("OPENAI_BASE_URL")
	if key == "" && url == "" {
		return scriptedModel
	}
	config := openai.DefaultConfig(key)
	config.BaseURL = cmp.Or(url, config.BaseURL)
	return openAIModel(config, cmp.Or(os.Getenv("OPENAI_MODEL"), openai.GPT4oMini))
}

// logEmail stands in for an email service, which would drop a repeated idempotency key.
func logEmail(_ context.Context, idempotencyKey, email string) error {
	slog.Info("sending", "email", email, "key", idempotencyKey)
	return nil
}
