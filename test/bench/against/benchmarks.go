package main

import (
	"context"
	"strings"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/bench/counter"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

// turn measures one side once. It opens its own sessions, and leaves the cluster healthy.
type turn func(*side, context.Context) (harness.Figures, error)

// benchmarks run in this order. Those that disturb the nodes come last.
var benchmarks = []struct {
	name string
	turn turn
}{
	{"put", callFromAll(nodes.Put)},
	{"put1", callFromOne(nodes.Leader, nodes.Put)},
	{"putfollower", callFromOne(nodes.Follower, nodes.Put)},
	{"get", callFromAll(nodes.Get())},
	{"getlog", callFromAll(nodes.Get(baton.Confirmed))},
	{"echo", callFromAll(nodes.Echo)},
	{"incr", callFromAll(increment)},
	{"http", (*side).callOverHTTP},
	{"move", (*side).move},
	{"drain", (*side).drain},
	{"failover", (*side).failOver},
	{"failover1", (*side).failOverAmongIdle},
}

func increment(ctx context.Context, s *baton.Session, _ []byte) error {
	_, _, err := s.Incr(ctx, "counter", 1)
	return err
}

// callFromAll returns the turn in which -clients, spread over all nodes, make a call again and again.
func callFromAll(call nodes.Call) turn {
	return func(s *side, ctx context.Context) (harness.Figures, error) {
		placement := nodes.Placement{Sessions: *clients, Conns: *conns, Roles: nodes.Everywhere}
		return s.cluster.MeasureCalls(ctx, s.options, placement, call, nodes.RandomValue(*valueBytes))
	}
}

// callFromOne is callFromAll for a single client.
func callFromOne(role nodes.Role, call nodes.Call) turn {
	return func(s *side, ctx context.Context) (harness.Figures, error) {
		placement := nodes.Placement{Sessions: 1, Conns: 1, Roles: []nodes.Role{role}}
		return s.cluster.MeasureCalls(ctx, s.options, placement, call, nodes.RandomValue(*valueBytes))
	}
}

// callOverHTTP calls the TypeScript app with idempotency keys. A third of the callers reach their session's owner
// directly, as behind a load balancer.
func (s *side) callOverHTTP(ctx context.Context) (harness.Figures, error) {
	// Callers take the nodes in turn, and owners change after every third session.
	var owners []nodes.Role
	for _, role := range nodes.Everywhere {
		owners = append(owners, role, role, role)
	}
	sessions, err := s.cluster.Open(ctx, nodes.Placement{Sessions: *clients, Conns: len(owners), Roles: owners, Type: counter.Type})
	if err != nil {
		return nil, err
	}
	defer sessions.Close()
	if err := sessions.Detach(ctx); err != nil {
		return nil, err
	}
	var keys []string
	for _, session := range sessions.All {
		keys = append(keys, strings.TrimPrefix(session.ID(), counter.Type+":"))
	}
	callers := counter.NewCallers(s.app.Endpoints(sessions.Nodes), keys)
	defer callers.Close()
	return s.options.Measure(ctx, callers.Load(0), append(s.cluster.Meters(), s.app.ProcessorMeter())...)
}
