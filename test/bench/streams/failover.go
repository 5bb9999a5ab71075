package main

import (
	"context"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

const (
	// pairs is the number of sessions with a stream at the node that is killed, and of those with a caller.
	pairs = 16
	// settleTime lets the clients of new sessions attach their standbys.
	settleTime = 3200 * time.Millisecond
)

// compareFailover has one side, because streams and calls meet the same kill.
func (b *bench) compareFailover(ctx context.Context) error {
	return b.Compare(ctx, "failover", harness.Side{Name: "one kill", Turn: b.failOver})
}

// failOver kills the process of a follower. Each of its sessions then sends one message, or makes one call.
func (b *bench) failOver(ctx context.Context) (harness.Figures, error) {
	sessions, err := b.cluster.Open(ctx, nodes.Placement{Sessions: 2 * pairs, Conns: *conns, Roles: []nodes.Role{nodes.Follower}})
	if err != nil {
		return nil, err
	}
	defer sessions.Close()
	var streamed []*baton.Session
	for i := range pairs {
		streamed = append(streamed, sessions.All[2*i])
	}
	streams, err := openStreams(ctx, streamed, echoStream, struct{}{})
	if err != nil {
		return nil, err
	}
	operate := func(i int) error {
		if i%2 == 0 {
			return b.echo(ctx, streams[i/2])
		}
		return b.call(ctx, sessions.All[i])
	}
	if err := harness.Sleep(ctx, settleTime); err != nil {
		return nil, err
	}
	if err := forEach(2*pairs, operate); err != nil {
		return nil, err
	}

	victim := sessions.Nodes[nodes.Follower]
	b.cluster.SetUnreachable(victim.Name, true)
	var pauses [2]harness.Histogram // of streams, and of calls
	killed := time.Now()
	victim.Process.Kill()
	err = forEach(2*pairs, func(i int) error {
		err := operate(i)
		pauses[i%2].Record(time.Since(killed))
		return err
	})
	if err != nil {
		return nil, err
	}
	b.cluster.SetUnreachable(victim.Name, false)
	stream, call := float64(pauses[0].Percentile(50)), float64(pauses[1].Percentile(50))
	return harness.Figures{
		{Name: "stream_to_call", Value: stream / call},
		{Name: "stream_p50_us", Value: stream},
		{Name: "call_p50_us", Value: call},
		{Name: "stream_max_us", Value: float64(pauses[0].Percentile(100))},
		{Name: "call_max_us", Value: float64(pauses[1].Percentile(100))},
	}, b.cluster.Run(ctx)
}
