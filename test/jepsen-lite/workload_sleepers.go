package main

import (
	"context"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/baton-cluster/baton/test/jepsen-lite/control"
	"github.com/baton-cluster/baton/test/sleepers"
)

const sleeperSlots = 2

// runSleepers runs the workload of package sleepers until ctx ends.
func (h *httpLoad) runSleepers(ctx context.Context) {
	l := &sleepers.Load{
		Send: func(ctx context.Context, rng *rand.Rand, r sleepers.Request) sleepers.Response {
			req := httpRequest{method: r.Method, path: r.Path, body: r.Body, key: r.Key}
			resp, err := h.callers[rng.IntN(len(h.callers))].send(ctx, req, rng.IntN(h.cluster.n), drawTimeoutMS(rng))
			if err != nil {
				return sleepers.Response{}
			}
			return sleepers.Response{Status: resp.status, Body: resp.body, IsAsleep: resp.isAsleep}
		},
		Pause: func(ctx context.Context, rng *rand.Rand, most float64) {
			pause(ctx, time.Duration(rng.Float64()*most*h.pace*float64(control.SleepAfter)))
		},
		Complain: h.complain,
	}
	for node := range h.cluster.n {
		l.Backends = append(l.Backends, h.callers[node%len(h.callers)].newBackend(node))
	}
	defer l.Close()
	var slots sync.WaitGroup
	for slot := range sleeperSlots {
		slots.Go(func() { l.Run(ctx, strconv.Itoa(slot), rand.New(rand.NewPCG(h.seed, uint64(5<<20+slot)))) })
		slots.Go(func() { l.RunLogins(ctx, strconv.Itoa(slot), rand.New(rand.NewPCG(h.seed, uint64(6<<20+slot)))) })
	}
	slots.Go(func() { l.RunTogether(ctx, rand.New(rand.NewPCG(h.seed, 7<<20))) })
	slots.Wait()
	h.count(func(c *httpCounts) {
		c.AsleepReads += int(l.Asleep.Load())
		c.AwakeReads += int(l.Awake.Load())
		c.LoginLoads += int(l.Loads.Load())
		c.GroupedSaves += int(l.SavesTogether.Load())
		c.EndedLogins += int(l.EndedLogins.Load())
		c.LateCopies += int(l.LateCopies.Load())
	})
}
