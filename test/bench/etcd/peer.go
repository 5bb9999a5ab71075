package main

import (
	"context"
	"fmt"
	"time"

	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/harness"
)

const (
	clusterSize = localcluster.Size
	askTime     = 5 * time.Second
)

// peer is a system that Baton is measured beside.
type peer interface {
	system
	// start starts the nodes, with all their files under dir, and waits until they serve.
	start(ctx context.Context, dir string) error
	// load opens clients; client i uses connection i modulo conns, and these are
	// spread over the nodes, first the one that comes so many after the leader.
	load(ctx context.Context, clients, conns, after int, value []byte) (load, error)
	// Close kills the nodes.
	Close()
}

// load is a set of clients.
type load interface {
	// do returns an operation, or nil if the peer lacks it.
	do(op string) harness.Operation
	close()
}

// processes are the nodes of a peer.
type processes struct{ localcluster.Programs }

func (p *processes) pids() (pids []int) {
	for _, process := range p.Started {
		pids = append(pids, process.PID())
	}
	return pids
}

func (p *processes) servers(context.Context) (servers []server, err error) {
	for _, pid := range p.pids() {
		servers = append(servers, server{pid: pid})
	}
	return servers, nil
}

func (p *processes) meters() []harness.Meter {
	pids := p.pids()
	return []harness.Meter{harness.ProcessorMeter("node", pids...), harness.ClientMeter()}
}

// awaitReady polls ready until it succeeds, or a process has ended.
func (p *processes) awaitReady(ctx context.Context, ready func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return harness.Retry(ctx, 100*time.Millisecond, func(ctx context.Context) error {
		for _, process := range p.Started {
			if process.Ended() {
				cancel()
				return fmt.Errorf("a node ended: %s", process.Tail(3))
			}
		}
		return ready(ctx)
	})
}
