package demo

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/cmd/node/chat"
	"github.com/baton-cluster/baton/lab/workload"
)

// Prompts is the text of a conversation, in one part for each fault: the beginning of "Alice's Adventures in Wonderland".
var Prompts = [...]string{
	"Alice was beginning to get very tired of sitting by her sister on the bank, and of having nothing to do: " +
		"once or twice she had peeped into the book her sister was reading,",
	"but it had no pictures or conversations in it, \"and what is the use of a book,\" thought Alice, " +
		"\"without pictures or conversations?\" So she was considering in her own mind (as well as she could,",
	"for the hot day made her feel very sleepy and stupid), whether the pleasure of making a daisy-chain would be worth " +
		"the trouble of getting up and picking the daisies, when suddenly a White Rabbit with pink eyes ran close by her.",
}

// tokensBeforeFault is how much of an answer arrives before AskWithFault injects its fault.
const tokensBeforeFault = 11

// Conversation is a client of the application in cmd/node. It sends prompts on one stream, and records the tokens that
// come back. It never reconnects or repeats a message: that is the work of Baton's client.
//
// Its methods must not run concurrently.
type Conversation struct {
	session  *baton.Session
	stream   *baton.ClientStream[string, chat.Token]
	expected []string // the words of all prompts, which the application repeats
	received []chat.Token
}

// OpenConversation opens the stream of a conversation, which ends with ctx.
func OpenConversation(ctx context.Context, session *baton.Session) (*Conversation, error) {
	stream, err := chat.Stream.Open(ctx, session, struct{}{})
	if err != nil {
		return nil, fmt.Errorf("opening the stream: %w", err)
	}
	return &Conversation{session: session, stream: stream}, nil
}

// Ask sends a prompt, and waits for the whole answer without printing it.
func (c *Conversation) Ask(ctx context.Context, prompt string) error {
	if err := c.send(ctx, prompt); err != nil {
		return err
	}
	return c.receive(ctx, len(c.expected), NewTranscript(nil))
}

// AskWithFault sends one of Prompts, and prints the answer to out. In the middle of the answer it calls fault with the name
// of the worker that sends the tokens. It returns when both the answer and fault have ended.
func (c *Conversation) AskWithFault(ctx context.Context, prompt string, out *Transcript, fault func(worker string) error) error {
	if err := c.send(ctx, prompt); err != nil {
		return err
	}
	if err := c.receive(ctx, len(c.received)+tokensBeforeFault, out); err != nil {
		return err
	}
	worker := c.LastWorker()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return fault(worker) })
	g.Go(func() error {
		defer out.EndLine()
		return c.receive(ctx, len(c.expected), out)
	})
	return g.Wait()
}

// LastWorker returns the name of the worker that has sent the latest token. At least one token must have arrived.
func (c *Conversation) LastWorker() string { return c.received[len(c.received)-1].Worker }

func (c *Conversation) send(ctx context.Context, prompt string) error {
	if err := c.stream.Send(ctx, prompt); err != nil {
		return fmt.Errorf("sending a prompt: %w", err)
	}
	c.expected = append(c.expected, strings.Fields(prompt)...)
	return nil
}

// receive reads and prints tokens until the conversation has the given total.
func (c *Conversation) receive(ctx context.Context, total int, out *Transcript) error {
	for len(c.received) < total {
		token, err := c.stream.Recv(ctx)
		if err != nil {
			return fmt.Errorf("waiting for token %d: %w", len(c.received)+1, err)
		}
		c.received = append(c.received, token)
		out.PrintToken(token)
	}
	return nil
}

// StreamResult compares what a conversation has received, and was billed for, with its prompts.
type StreamResult struct {
	Expected int  `json:"expected"` // tokens in the prompts
	Received int  `json:"received"`
	Billed   int  `json:"billed"`
	Whole    bool `json:"whole"` // each token has arrived once and in order
}

// Close ends the stream, and waits for its bill. The error reports a stream that has failed, a text that is not whole,
// or a wrong bill. The result is valid in each case.
func (c *Conversation) Close(ctx context.Context) (StreamResult, error) {
	var billed uint64
	err := c.receiveEnd(ctx)
	// The close hook writes the bill, and may run after the client has seen the end of the stream.
	for err == nil && billed == 0 && len(c.received) > 0 {
		workload.Sleep(ctx, pollEvery)
		if billed, err = chat.Billed.Query(ctx, c.session, struct{}{}); err != nil {
			err = fmt.Errorf("waiting for the bill: %w", err)
		}
	}
	result, violation := judgeStream(c.expected, c.received, int(billed))
	return result, errors.Join(err, violation)
}

// receiveEnd sends the client's end, and reads up to the session's end. Any token that still arrives is one too many,
// unless an answer was interrupted.
func (c *Conversation) receiveEnd(ctx context.Context) error {
	c.stream.CloseSend()
	for token, err := range c.stream.All(ctx) {
		if err != nil {
			return fmt.Errorf("the stream has no clean end: %w", err)
		}
		c.received = append(c.received, token)
	}
	return nil
}

// judgeStream returns an error unless the received tokens are exactly the expected words, and each was billed once.
func judgeStream(expected []string, received []chat.Token, billed int) (StreamResult, error) {
	result := StreamResult{Expected: len(expected), Received: len(received), Billed: billed}
	for i := range min(len(expected), len(received)) {
		if token := received[i]; token.Text != expected[i] {
			return result, fmt.Errorf("token %d is %q from %s, and should be %q", i+1, token.Text, token.Worker, expected[i])
		}
	}
	if len(received) != len(expected) {
		return result, fmt.Errorf("%d tokens arrived, and the text has %d", len(received), len(expected))
	}
	result.Whole = true
	if billed != len(received) {
		return result, fmt.Errorf("%d tokens arrived, and %d were billed", len(received), billed)
	}
	return result, nil
}
