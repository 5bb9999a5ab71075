package demo

import (
	"context"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/cmd/node/chat"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/lab/localcluster"
)

const (
	// answerTimeout is how long an answer may take, including the fault in its middle.
	answerTimeout = 2 * serveTimeout
	// quietPrompt keeps the stream busy during the faults in which it is not printed. It is short, because a node that
	// stops gracefully waits for its running answer.
	quietPrompt = "one two three four five six seven"
)

// NewMux returns the handlers of the demo's node with the given name: the key-value methods for the load, and the
// application of cmd/node for the stream.
func NewMux(node string) *handlers.Mux {
	mux := handlers.KV()
	chat.Handle(mux, node)
	return mux
}

// openStream opens a session beside those of the load, and the demo's stream in it.
func (d *demo) openStream(ctx context.Context) error {
	session, err := d.load.Clients[0].Open(ctx, baton.OpenOptions{ID: "demo-chat", TTL: time.Hour})
	if err != nil {
		return err
	}
	d.conversation, err = OpenConversation(ctx, session)
	return err
}

// showAnswer prints the answer to a prompt, and in its middle injects a fault at the node that sends it.
func (d *demo) showAnswer(ctx context.Context, prompt string, fault func(context.Context, *localcluster.Node)) {
	answer, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	err := d.conversation.AskWithFault(answer, prompt, d.progress.Transcript, func(worker string) error {
		fault(ctx, d.cluster.Node(worker))
		return nil
	})
	if err != nil {
		d.recordFailure("the stream: %v", err)
	}
}

// keepStreaming asks for answers in the background, without printing them, until stop is called.
func (d *demo) keepStreaming(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for d.conversation.Ask(ctx, quietPrompt) == nil {
			// If the stream fails, closeStream gets the same error.
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

// closeStream ends the stream, and records a failure unless its text is whole and each token was billed once.
func (d *demo) closeStream(ctx context.Context, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var err error
	if d.stream, err = d.conversation.Close(ctx); err != nil {
		d.recordFailure("the stream: %v", err)
	}
}
