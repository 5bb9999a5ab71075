package main

import (
	"context"
	"strings"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/server/incarnation"
	"github.com/baton-cluster/baton/test/bench/counter"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

// turn measures one side once. It leaves the cluster healthy.
type turn = func(context.Context) (harness.Figures, error)

// setUp prepares what all turns of a side share, so that little time passes between the turns of two sides.
type setUp func(*side, context.Context) (turn, error)

type benchmark struct {
	name  string
	setUp setUp
	long  bool // a turn takes a second or more, whatever -duration says
	once  bool // it has one turn, because it only counts
}

// benchmarks run in this order. Those that disturb the nodes come last.
var benchmarks = []benchmark{
	{name: "idle", setUp: (*side).idleWithoutClients, long: true},
	{name: "idleclients", setUp: (*side).idleWithClients, long: true},
	{name: "put", setUp: callFromAll(nodes.Put)},
	{name: "paced", setUp: (*side).putAtRate},
	{name: "put1", setUp: callFromOne(nodes.Leader, nodes.Put)},
	{name: "putfollower", setUp: callFromOne(nodes.Follower, nodes.Put)},
	{name: "get", setUp: callFromAll(nodes.Get())},
	{name: "getlog", setUp: callFromAll(nodes.Get(baton.Confirmed))},
	{name: "echo", setUp: callFromAll(nodes.Echo)},
	{name: "incr", setUp: callFromAll(increment)},
	{name: "http", setUp: (*side).callOverHTTP},
	{name: "move", setUp: withoutSetUp((*side).move)},
	{name: "drain", setUp: withoutSetUp((*side).drain), long: true},
	{name: "failover", setUp: withoutSetUp((*side).failOver), long: true},
	{name: "failover1", setUp: withoutSetUp((*side).failOverAmongIdle), long: true},
}

// withoutSetUp is for benchmarks whose turns share nothing.
func withoutSetUp(measure func(*side, context.Context) (harness.Figures, error)) setUp {
	return func(s *side, _ context.Context) (turn, error) {
		return func(ctx context.Context) (harness.Figures, error) { return measure(s, ctx) }, nil
	}
}

func increment(ctx context.Context, s *baton.Session, _ []byte) error {
	_, _, err := s.Incr(ctx, "counter", 1)
	return err
}

// placeClients spreads the sessions of -clients over all nodes.
func placeClients() nodes.Placement {
	return nodes.Placement{Sessions: *clients, Conns: *conns, Roles: nodes.Everywhere}
}

// callFromAll lets -clients make a call again and again.
func callFromAll(call nodes.Call) setUp {
	return func(s *side, ctx context.Context) (turn, error) { return s.setUpCalls(ctx, placeClients(), call, 0) }
}

// callFromOne is callFromAll for a single client.
func callFromOne(role nodes.Role, call nodes.Call) setUp {
	return func(s *side, ctx context.Context) (turn, error) {
		return s.setUpCalls(ctx, nodes.Placement{Sessions: 1, Conns: 1, Roles: []nodes.Role{role}}, call, 0)
	}
}

// putAtRate lets -clients write at -rate.
func (s *side) putAtRate(ctx context.Context) (turn, error) {
	return s.setUpCalls(ctx, placeClients(), nodes.Put, *rate)
}

// setUpCalls returns a turn with so many calls a second, or with as many as possible if perSecond is 0.
func (s *side) setUpCalls(ctx context.Context, placement nodes.Placement, call nodes.Call, perSecond int) (turn, error) {
	sessions, err := s.openForBenchmark(ctx, placement)
	if err != nil {
		return nil, err
	}
	load, err := sessions.PrepareLoad(ctx, call, nodes.RandomValue(*valueBytes))
	load.Rate = perSecond
	return s.measureLoad(load, s.cluster.Meters()), err
}

func (s *side) measureLoad(load harness.Load, meters []harness.Meter) turn {
	return func(ctx context.Context) (harness.Figures, error) { return s.options.Measure(ctx, load, meters...) }
}

// idle measures a cluster that gets no calls. An operation is one second, because some timers fire only that often.
func (s *side) idle(ctx context.Context) (harness.Figures, error) {
	return harness.PerOperation(ctx, s.cluster.Meters(), func() (int, error) { return 1, harness.Sleep(ctx, time.Second) })
}

// idleWithoutClients is idle after the nodes have noticed that nobody uses them.
func (s *side) idleWithoutClients(ctx context.Context) (turn, error) {
	return s.idle, harness.Sleep(ctx, incarnation.IdleAfter)
}

// idleWithClients is idle with -clients that are attached to their sessions.
func (s *side) idleWithClients(ctx context.Context) (turn, error) {
	if _, err := s.openForBenchmark(ctx, placeClients()); err != nil {
		return nil, err
	}
	return s.idle, harness.Sleep(ctx, settleTime)
}

// callOverHTTP calls the TypeScript app with idempotency keys, as back ends do that know all nodes. They call a
// session's owner once a node has named it.
func (s *side) callOverHTTP(ctx context.Context) (turn, error) {
	// Callers take the nodes in turn, and owners change after every third session.
	var owners []nodes.Role
	for _, role := range nodes.Everywhere {
		owners = append(owners, role, role, role)
	}
	sessions, err := s.openForBenchmark(ctx, nodes.Placement{Sessions: *clients, Conns: len(owners), Roles: owners, Type: counter.Type})
	if err != nil {
		return nil, err
	}
	if err := sessions.Detach(ctx); err != nil {
		return nil, err
	}
	var keys []string
	for _, session := range sessions.All {
		keys = append(keys, strings.TrimPrefix(session.ID(), counter.Type+":"))
	}
	callers := counter.NewCallers(s.app.Endpoints(sessions.Nodes), keys)
	s.cleanups = append(s.cleanups, callers.Close)
	return s.measureLoad(callers.Load(0), append(s.cluster.Meters(), s.app.ProcessorMeter())), nil
}
