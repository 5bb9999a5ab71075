package cli

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/env/ownhost"
)

// A node that chooses its own address keeps it for as long as it runs. So "start" waits until the machine has an address, and
// starts the node again when that address is gone.

const (
	// hostPoll is the time between two looks at the machine's addresses.
	hostPoll = time.Second
	// aloneAfter is how long a node without --join waits for its former network. It may be the only node, as on a laptop.
	aloneAfter = 15 * time.Second
)

var errHostChanged = errors.New("the machine's address has changed")

// choosesHost reports whether the node must choose the host that it announces, because no flag names one.
func (s *startFlags) choosesHost() bool {
	host, _, _ := net.SplitHostPort(s.mgmtAddr)
	return s.advertiseHost == "" && s.advertiseMgmt == "" && (host == "" || net.ParseIP(host).IsUnspecified())
}

func (s *startFlags) hostHints() ownhost.Hints {
	h := ownhost.Hints{Network: s.advertiseNetwork, Join: s.join}
	if n, _ := readLocalNode(s.data); len(n.Addrs) > 0 {
		h.Former, _, _ = net.SplitHostPort(n.Addrs[0])
	}
	return h
}

// awaitHost returns the host to announce, or "" if ctx has ended.
func awaitHost(ctx context.Context, h ownhost.Hints, log *slog.Logger) string {
	host := ownhost.Choose(h)
	if host == "" {
		log.Warn("waiting for the network: this machine has no address that other nodes could reach")
	}
	for waited := hostPoll; host == "" && env.Sleep(ctx, env.OSClock{}, hostPoll) == nil; waited += hostPoll {
		if waited >= aloneAfter && len(h.Join) == 0 {
			h.Former = ""
		}
		host = ownhost.Choose(h)
	}
	return host
}

// watchHost calls restart when the node should announce another host. A node that serves gives up only an address that the
// machine has lost, or loopback. Until then it follows each better choice, as when a bridge was up before the real network.
func watchHost(ctx context.Context, h ownhost.Hints, host string, serves *atomic.Bool, restart context.CancelCauseFunc) {
	for env.Sleep(ctx, env.OSClock{}, hostPoll) == nil {
		if serves.Load() && ownhost.IsOwn(host) && (host != ownhost.Loopback || len(h.Join) > 0) {
			continue
		}
		if next := ownhost.Choose(h); next != "" && next != host {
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
		hints := s.hostHints()
		host := awaitHost(ctx, hints, log)
		if host == "" {
			return nil
		}
		var serves atomic.Bool
		atHost, stop := context.WithCancelCause(ctx)
		go watchHost(atHost, hints, host, &serves, stop)
		err := run(atHost, host, &serves)
		stop(nil)
		if context.Cause(atHost) != errHostChanged || ctx.Err() != nil {
			return err
		}
		log.Warn("the machine's address has changed: the node starts again", "former", host)
	}
}
