package cli

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/env/ownhost"
)

// A node that chooses its own address keeps it for as long as it runs. So "start" waits until the machine has an address, and
// starts the node again when that address is gone.

// hostPoll is the time between two looks at the machine's addresses.
const hostPoll = time.Second

var errHostChanged = errors.New("the machine's address has changed")

// choosesHost reports whether the node must choose the host that it announces, because no flag names one.
func (s *startFlags) choosesHost() bool {
	host, _, _ := net.SplitHostPort(s.mgmtAddr)
	return s.advertiseHost == "" && s.advertiseMgmt == "" && (host == "" || net.ParseIP(host).IsUnspecified())
}

// isAlone reports whether the data directory lists no peer. It ignores --join, whose nodes may have left the cluster.
func (s *startFlags) isAlone() bool {
	record, _, _ := datadir.ReadRecord(s.data) // the node reports a damaged record
	return len(record.Peers) == 0
}

func (s *startFlags) chooseHost() ownhost.Choice {
	h := ownhost.Hints{Network: s.advertiseNetwork, Join: s.join, IsAlone: s.isAlone()}
	if n, _ := readLocalNode(s.data); len(n.Addrs) > 0 {
		h.Former, _, _ = net.SplitHostPort(n.Addrs[0])
	}
	return ownhost.Choose(h)
}

// awaitHost returns the host to announce, which is empty if ctx has ended.
func (s *startFlags) awaitHost(ctx context.Context, log *slog.Logger) ownhost.Choice {
	choice := s.chooseHost()
	if choice.Host == "" {
		log.Warn("waiting for the network: this machine has no address that other nodes are known to reach; --advertise-network names one")
	}
	for choice.Host == "" && env.Sleep(ctx, env.OSClock{}, hostPoll) == nil {
		choice = s.chooseHost()
	}
	return choice
}

// watchHost calls restart when the node should announce another host. Until the node serves, it follows each better choice, as
// when a bridge was up before the real network. Then it gives up only an address that the machine has lost, or a guess while
// it is alone.
func (s *startFlags) watchHost(ctx context.Context, choice ownhost.Choice, serves *atomic.Bool, restart context.CancelCauseFunc) {
	for env.Sleep(ctx, env.OSClock{}, hostPoll) == nil {
		isProvisional := choice.IsGuess && s.isAlone()
		if serves.Load() && ownhost.IsOwn(choice.Host) && !isProvisional {
			continue
		}
		if next := s.chooseHost().Host; next != "" && next != choice.Host {
			restart(errHostChanged)
			return
		}
	}
}

// followHost calls run with the host to announce, and again with a new one if that has changed. run must return when its
// context ends, and set serves when its node has found the cluster.
func (s *startFlags) followHost(
	ctx context.Context,
	log *slog.Logger,
	run func(ctx context.Context, host string, serves *atomic.Bool) error,
) error {
	if !s.choosesHost() {
		return run(ctx, s.advertiseHost, new(atomic.Bool))
	}
	for {
		choice := s.awaitHost(ctx, log)
		if choice.Host == "" {
			return nil
		}
		var serves atomic.Bool
		atHost, stop := context.WithCancelCause(ctx)
		go s.watchHost(atHost, choice, &serves, stop)
		err := run(atHost, choice.Host, &serves)
		stop(nil)
		if context.Cause(atHost) != errHostChanged || ctx.Err() != nil {
			return err
		}
		log.Warn("the machine's address has changed: the node starts again", "former", choice.Host)
	}
}
