package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

type textStream = *baton.ClientStream[string, string]

// forEach calls do for 0 to n-1 at once.
func forEach(n int, do func(i int) error) error {
	var group errgroup.Group
	for i := range n {
		group.Go(func() error { return do(i) })
	}
	return group.Wait()
}

// openStreams opens a stream in each session.
func openStreams[Arg any](
	ctx context.Context,
	sessions []*baton.Session,
	stream baton.TypedStream[Arg, string, string],
	arg Arg,
) ([]textStream, error) {
	streams := make([]textStream, len(sessions))
	return streams, forEach(len(sessions), func(i int) (err error) {
		streams[i], err = stream.Open(ctx, sessions[i], arg)
		return err
	})
}

func closeStreams(ctx context.Context, streams []textStream) error {
	return forEach(len(streams), func(i int) error { return streams[i].Close(ctx) })
}

func (b *bench) call(ctx context.Context, s *baton.Session) error {
	return b.checkEcho(echoCall.Call(ctx, s, b.text))
}

func (b *bench) echo(ctx context.Context, s textStream) error {
	if err := s.Send(ctx, b.text); err != nil {
		return err
	}
	return b.checkEcho(s.Recv(ctx))
}

func (b *bench) checkEcho(text string, err error) error {
	if err == nil && text != b.text {
		err = fmt.Errorf("the echo is %q", text)
	}
	return err
}

func (b *bench) openEverywhere(ctx context.Context, count int) (*nodes.Sessions, error) {
	return b.cluster.Open(ctx, nodes.Placement{Sessions: count, Conns: *conns, Roles: nodes.Everywhere})
}

// callers returns the side that calls the sessions, at a rate of all together, or without a pause if that is 0.
func (b *bench) callers(name string, sessions []*baton.Session, rate int) harness.Side {
	load := harness.Load{Clients: len(sessions), Rate: rate, Do: func(ctx context.Context, i int) error { return b.call(ctx, sessions[i]) }}
	return harness.Side{Name: name, Turn: func(ctx context.Context) (harness.Figures, error) {
		return b.Measure(ctx, load, b.cluster.Meters()...)
	}}
}

// compareEcho gives each side sessions of its own, so that a call does not pay for a stream's record.
func (b *bench) compareEcho(ctx context.Context) error {
	called, err := b.openEverywhere(ctx, *clients)
	if err != nil {
		return err
	}
	defer called.Close()
	streamed, err := b.openEverywhere(ctx, *clients)
	if err != nil {
		return err
	}
	defer streamed.Close()
	streams, err := openStreams(ctx, streamed.All, echoStream, struct{}{})
	if err != nil {
		return err
	}
	load := harness.Load{Clients: len(streams), Do: func(ctx context.Context, i int) error { return b.echo(ctx, streams[i]) }}
	echoes := harness.Side{Name: "message", Turn: func(ctx context.Context) (harness.Figures, error) {
		return b.Measure(ctx, load, b.cluster.Meters()...)
	}}
	return b.Compare(ctx, "echo", echoes, b.callers("call", called.All, 0))
}

// compareCalls compares the calls of compareEcho with themselves.
func (b *bench) compareCalls(ctx context.Context) error {
	var sides []harness.Side
	for _, name := range []string{"call", "call again"} {
		sessions, err := b.openEverywhere(ctx, *clients)
		if err != nil {
			return err
		}
		defer sessions.Close()
		sides = append(sides, b.callers(name, sessions.All, 0))
	}
	return b.Compare(ctx, "noise", sides...)
}

// compareTokens compares tokens with calls at two loads, because a call costs less the more calls share a log entry.
func (b *bench) compareTokens(ctx context.Context) error {
	sessions, err := b.openEverywhere(ctx, *taskCount)
	if err != nil {
		return err
	}
	defer sessions.Close()
	tokens := harness.Side{Name: "token", Turn: func(ctx context.Context) (harness.Figures, error) {
		return b.measureTokens(ctx, sessions.All)
	}}
	paced := b.callers(fmt.Sprintf("call at %d/s", *callRate), sessions.All, *callRate)
	if err := b.Compare(ctx, "token, paced calls", tokens, paced); err != nil {
		return err
	}
	return b.Compare(ctx, "token, saturated calls", tokens, b.callers("call", sessions.All, 0))
}

// measureTokens opens streams for one turn, because their tasks would go on during the other side's.
func (b *bench) measureTokens(ctx context.Context, sessions []*baton.Session) (harness.Figures, error) {
	streams, err := openStreams(ctx, sessions, tokenStream, time.Second/time.Duration(*tokenRate))
	if err != nil {
		return nil, err
	}
	// The first tasks have queued tokens while the last streams were opened. Those must not count.
	options := b.Options
	options.WarmUp += 400 * time.Millisecond
	figures, err := options.Measure(ctx, harness.Load{Clients: len(streams), Do: func(ctx context.Context, i int) error {
		_, err := streams[i].Recv(ctx)
		return err
	}}, b.cluster.Meters()...)
	// The time that a reader waits for the next token is no latency.
	figures = slices.DeleteFunc(figures, func(f harness.Figure) bool { return strings.HasSuffix(f.Name, "_us") })
	return figures, errors.Join(err, closeStreams(ctx, streams))
}
