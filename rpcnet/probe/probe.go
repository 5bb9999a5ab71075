// Package probe tells a lost machine from a stalled process. A kernel accepts connections however slow the listening
// process is, so a machine that responds to no dial is probably lost or cut off. The package is not a stable API.
//
// A finding is a hint, never a proof: a firewall, a full accept backlog or a paused virtual machine is silent too. It
// may only start a step that is safe for a live node, such as an election or a poll of the voters' promises.
package probe

import (
	"context"
	"errors"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/baton-cluster/baton/internal/env"
)

// A probe dials several times, so that a lost packet is not taken for silence.
const (
	rounds    = 4
	roundTime = 25 * time.Millisecond
)

// Finding is the result of a probe.
type Finding uint8

const (
	// Responds means that the machine has accepted a connection, or that the prober cannot tell.
	Responds Finding = iota
	// Refuses means that no process listens at the port, or that a firewall pretends so.
	Refuses
	// Silent means that the machine has responded to no dial.
	Silent
)

// Prober probes the ports of other machines. All fields are required.
type Prober struct {
	Network env.Network
	Clock   env.Clock
	// Self is the host:port of a listener of this process.
	Self string
}

// Probe dials addr (host:port). It takes a tenth of a second to find silence, and one round trip otherwise.
func (p Prober) Probe(ctx context.Context, addr string) Finding {
	targets := env.ResolveAll(ctx, p.Network, addr) // first, because a slow name server is not a silent machine
	if _, err := netip.ParseAddrPort(targets[0]); err != nil {
		return Responds
	}
	var dials sync.WaitGroup
	defer dials.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	responses := make(chan error, rounds*len(targets))
	for range rounds {
		for _, target := range targets {
			dials.Go(func() {
				if err := p.dial(ctx, target); !isNoResponse(err, len(targets)) {
					responses <- err
					cancel()
				}
			})
		}
		isComplete := p.awaitRound(ctx)
		select {
		case err := <-responses:
			if errors.Is(err, syscall.ECONNREFUSED) {
				return Refuses
			}
			return Responds
		default:
		}
		if !isComplete {
			return Responds
		}
	}
	return Silent
}

// awaitRound reports whether a round has passed in which this process would have seen a response. A process that lacks
// processor time or file descriptors finds every machine silent, so the round ends with a dial to this process itself.
func (p Prober) awaitRound(ctx context.Context) bool {
	return env.Sleep(ctx, p.Clock, roundTime) == nil && p.dial(ctx, p.Self) == nil
}

func (p Prober) dial(ctx context.Context, addr string) error {
	conn, err := p.Network.Dial(ctx, addr)
	if err == nil {
		_ = conn.Close()
	}
	return err
}

// isNoResponse reports whether the error of a dial leaves the machine silent. Routers and firewalls report a machine as
// unreachable. If a name has several addresses, the one that refuses may be unused.
func isNoResponse(err error, addresses int) bool {
	return errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, syscall.ENETUNREACH) || errors.Is(err, syscall.ETIMEDOUT) ||
		addresses > 1 && errors.Is(err, syscall.ECONNREFUSED)
}
