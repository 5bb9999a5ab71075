package server

import (
	"context"
	"crypto/tls"
	"errors"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/gateway/redis"
	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/roster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	// redisDrainTime is how long clients of the Redis protocol have to connect
	// elsewhere. They need a moment; their commands have a few seconds.
	redisDrainTime = 3 * time.Second
	// redisAskTime bounds the search for a node that they can go to.
	redisAskTime = time.Second
)

// openRedis serves clients of the Redis protocol, if it is configured.
func (n *Node) openRedis(context.Context) error {
	if n.cfg.RedisAddr == "" {
		return nil
	}
	l, err := n.cfg.Network.Listen(n.cfg.RedisAddr)
	if err != nil {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the Redis port %s cannot be had: %v; stop what holds it or choose another --redis", n.cfg.RedisAddr, err)
	}
	addr := advertised(n.cfg.AdvertiseRedis, n.cfg.AdvertiseHost, l.Addr())
	if n.cfg.RedisTLS != nil {
		l = tls.NewListener(l, n.cfg.RedisTLS)
	}
	config := redis.Config{
		Backend: keySpace{n}, Password: n.cfg.RedisPassword, Now: n.wall, Log: n.cfg.Log,
		Contended: keySpace{n}.contended, Applied: n.appliedIndex, Subscribers: n.subscribers, Channels: n.allChannels,
	}
	if n.cfg.RedisLogin != nil {
		config.Login = n.redisLogin
	}
	n.redis = redis.New(config)
	n.onClose.add(n.redis.Close)
	n.afterClose.add(n.redis.Wait)
	n.cluster.FSM().SubscribeKeys(n.redis.Notify)
	n.redis.Notify(n.appliedIndex(), []store.KeyEvent{{Kind: store.KeysMissed}})
	n.redisAddr.Store(&addr)
	n.spawn(func() { _ = n.redis.Serve(l) })
	return nil
}

// appliedIndex returns that of the last entry that the state has.
func (n *Node) appliedIndex() (index uint64) {
	n.cluster.FSM().View(func(st *store.Store) { index = st.Index() })
	return index
}

// audience returns how many clients of the Redis protocol at this node have subscribed to each
// channel.
func (n *Node) audience(channels []string) []int {
	if n.redis == nil {
		return make([]int, len(channels))
	}
	return n.redis.Subscribers(channels)
}

// channels returns those that begin with prefix and have subscribers at this node.
func (n *Node) channels(prefix string) []string {
	if n.redis == nil {
		return nil
	}
	return n.redis.Channels(prefix)
}

// subscribers returns how many clients of all nodes have subscribed to each channel.
func (n *Node) subscribers(channels []string) []int {
	counts := make([]int, len(channels))
	for _, answer := range askSubscribers(n, callAudience, channels, n.audience) {
		for i := range min(len(answer), len(counts)) {
			counts[i] += answer[i]
		}
	}
	return counts
}

// allChannels returns the channels that begin with prefix and have subscribers at any node.
func (n *Node) allChannels(prefix string) []string {
	names := slices.Concat(slices.Collect(maps.Values(askSubscribers(n, callChannels, prefix, n.channels)))...)
	slices.Sort(names)
	return slices.Compact(names)
}

// askSubscribers asks all nodes something about their subscribers. Those of a node that has died go to
// others. So it waits until all nodes have answered that are not fenced.
func askSubscribers[Q, A any](n *Node, call peer.JSONMethod[Q, A], question Q, here func(Q) A) map[string]A {
	ctx, cancel := context.WithTimeout(n.ctx, roster.CallTimeout)
	defer cancel()
	_ = n.cluster.Barrier(ctx) // a node that has just joined may have subscribers; without a majority those in reach count
	for end := n.cfg.Clock.Now() + 3*roster.CallTimeout; ; {
		answers, silent := roster.Gather(n.ctx, n.roster, n.roster.Unfenced(), call, question, func(_ context.Context, q Q) (A, error) { return here(q), nil })
		if len(silent) == 0 || n.cfg.Clock.Now() >= end || env.Sleep(n.ctx, n.cfg.Clock, roomRetry) != nil {
			return answers
		}
	}
}

// redisLogin asks Config.RedisLogin.
func (n *Node) redisLogin(user, password string) (prefix string, err error) {
	ctx, cancel := context.WithTimeout(n.ctx, authorizeTime)
	defer cancel()
	if prefix, err = n.cfg.RedisLogin(ctx, user, password); err != nil {
		return "", err
	}
	if strings.ContainsAny(prefix, `*?[]\`) {
		n.cfg.Log.Error("Config.RedisLogin returned a prefix with a character that patterns use: the client was refused", "user", user, "prefix", prefix)
		return "", errors.New("the prefix cannot be used")
	}
	return prefix, nil
}

// RedisAddr returns the address at which clients of the Redis protocol reach the node,
// empty if there is none.
func (n *Node) RedisAddr() string {
	if addr := n.redisAddr.Load(); addr != nil {
		return *addr
	}
	return ""
}

// redisServes returns that address to a node that drains, empty if clients had better
// not come here.
func (n *Node) redisServes() string {
	if !n.serves.Load() || n.departure.underWay() {
		return ""
	}
	return n.RedisAddr()
}

// redirectRedis sends the clients of the Redis protocol to another node. The channel is
// closed when that is done.
func (n *Node) redirectRedis(ctx context.Context) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		if n.redis == nil || !n.redis.Notified() {
			return
		}
		if to := n.redisTarget(ctx); to != "" {
			n.redis.Redirect(to, redisDrainTime, ctx.Done())
		}
	}()
	return done
}

// redisTarget returns the Redis address of another node that accepts clients now:
// some clients wait ten seconds for each command if it does not. Empty: there is none.
func (n *Node) redisTarget(ctx context.Context) string {
	var others []*wire.WorkerRow
	n.cluster.FSM().View(func(st *store.Store) {
		for _, w := range st.Workers() {
			if w.GetId() != n.id && w.GetState() == wire.WorkerState_WORKER_STATE_ACTIVE {
				others = append(others, w)
			}
		}
	})
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	for _, w := range others {
		ask, cancel := context.WithTimeout(ctx, redisAskTime)
		addr, err := n.peers.Call(ask, mgmtAddr(w), callRedis, nil)
		if err == nil && len(addr) > 0 && n.redisAccepts(ask, string(addr)) {
			cancel()
			return string(addr)
		}
		cancel()
	}
	return ""
}

// redisAccepts reports whether clients can go to addr: something accepts connections there, and
// where clients use TLS its certificate is valid for that host. Otherwise they would refuse it.
func (n *Node) redisAccepts(ctx context.Context, addr string) bool {
	c, err := n.cfg.Network.Dial(ctx, addr)
	if err != nil {
		return false
	}
	defer c.Close()
	if n.cfg.RedisTLS == nil {
		return true
	}
	host, _, _ := net.SplitHostPort(addr)
	err = tls.Client(c, &tls.Config{
		ServerName:         host,
		InsecureSkipVerify: true, //nolint:gosec // which authorities clients trust is not known here
		VerifyConnection:   func(s tls.ConnectionState) error { return s.PeerCertificates[0].VerifyHostname(host) },
	}).HandshakeContext(ctx)
	if err != nil {
		n.cfg.Log.Warn("Redis clients cannot go to a node whose address is not in its certificate: set --advertise-redis-addr", "addr", addr, "err", err)
	}
	return err == nil
}
