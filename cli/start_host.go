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

// isAlone reports whether the node knows of no other node.
func (s *startFlags) isAlone() bool {
	record, _, _ := datadir.ReadRecord(s.data) // the node reports a damaged record
	return len(s.join) == 0 && len(record.Peers) == 0
}

func (s *startFlags) hostHints() ownhost.Hints {
	h := ownhost.Hints{Network: s.advertiseNetwork, Join: s.join, IsAlone: s.isAlone()}
	if n, _ := readLocalNode(s.data); len(n.Addrs) > 0 {
		h.Former, _, _ = net.SplitHostPort(n.Addrs[0])
	}
	return h
}

// awaitHost returns the host to announce, which is empty if ctx has ended.
func awaitHost(ctx context.Context, h ownhost.Hints, log *slog.Logger) ownhost.Choice {
	choice := ownhost.Choose(h)
	if choice.Host == "" {
		log.Warn("waiting for the network: this machine has no address that other nodes could reach")
	}
	for waited := hostPoll; choice.Host == "" && env.Sleep(ctx, env.OSClock{}, hostPoll) == nil; waited += hostPoll {
		if waited >= aloneAfter && len(h.Join) == 0 {
			h.Former = ""
		}
		choice = ownhost.Choose(h)
	}
	return choice
}

// hostWatcher watches the host of one run of a node.
type hostWatcher struct {
	hints   ownhost.Hints
	choice  ownhost.Choice
	serves  atomic.Bool
	isAlone func() bool
	log     *slog.Logger
}

// awaitOther returns when the node should announce another host, or with an empty one when ctx has ended. Until the node serves,
// it follows each better choice, as when a bridge was up before the real network. Then it gives up only an address that the
// machine has lost, or a guess. A node's first guess is confirmed when another node joins.
func (w *hostWatcher) awaitOther(ctx context.Context) ownhost.Choice {
	for env.Sleep(ctx, env.OSClock{}, hostPoll) == nil {
		serves := w.serves.Load()
		w.hints.IsAlone = w.hints.IsAlone && w.isAlone()
		if serves && (!w.choice.IsGuess || w.hints.Former == "" && !w.hints.IsAlone) {
			w.hints.Former, w.choice.IsGuess = w.choice.Host, false
		}
		var next ownhost.Choice
		switch {
		case !ownhost.IsOwn(w.choice.Host):
			next = awaitHost(ctx, w.hints, w.log)
		case !serves, w.choice.IsGuess:
			next = ownhost.Choose(w.hints)
		}
		if next.Host != "" && next.Host != w.choice.Host {
			return next
		}
	}
	return ownhost.Choice{}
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
	hints := s.hostHints()
	for choice := awaitHost(ctx, hints, log); choice.Host != ""; {
		w := &hostWatcher{hints: hints, choice: choice, isAlone: s.isAlone, log: log}
		atHost, stop := context.WithCancelCause(ctx)
		next := make(chan ownhost.Choice, 1)
		go func() {
			next <- w.awaitOther(atHost)
			stop(errHostChanged)
		}()
		err := run(atHost, choice.Host, &w.serves)
		stop(nil)
		if context.Cause(atHost) != errHostChanged || ctx.Err() != nil {
			return err
		}
		log.Warn("the machine's address has changed: the node starts again", "former", choice.Host)
		choice = <-next
		hints = w.hints
	}
	return nil
}
