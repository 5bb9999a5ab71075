package server

import (
	"context"
	"crypto/tls"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/gateway/redis"
	"github.com/baton-cluster/baton/internal/leader/cells"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/node/roster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	// redisDrainTime is how long redirected clients have to finish their commands and connect to
	// another node.
	redisDrainTime = 3 * time.Second
	// redisProbeTimeout bounds the check whether another node can accept
	// redirected clients.
	redisProbeTimeout = time.Second
)

// redisPort is the part of the Redis port that involves other nodes: it counts the subscribers
// of the whole cluster, forwards commands to the first cell, and redirects clients at a shutdown. Every
// node has one, because a node without a Redis port still responds to the others.
type redisPort struct {
	ctx       context.Context // ends when the node stops
	roster    *roster.Roster
	cells     *cells.Client
	barrier   func(context.Context) error
	ready     func() error // see Node.checkReady
	departing func() bool
	tls       *tls.Config // Config.RedisTLS
	network   env.Network
	clock     env.Clock
	log       *slog.Logger

	open atomic.Pointer[openRedisPort] // nil until the port is open
}

// openRedisPort is a Redis port that serves clients.
type openRedisPort struct {
	server *redis.Server
	addr   string // advertised
}

// server returns the port's server, nil if the port is not open.
func (p *redisPort) server() *redis.Server {
	if open := p.open.Load(); open != nil {
		return open.server
	}
	return nil
}

// addr returns the port's advertised address, empty if the port is not open.
func (p *redisPort) addr() string {
	if open := p.open.Load(); open != nil {
		return open.addr
	}
	return ""
}

// Calls between the Redis ports of different nodes.
var (
	callSubscribers = peer.Method[[]string, []int]{Name: "node.subscribers", ServedBy: peer.AnyNode}
	callChannels    = peer.Method[string, []string]{Name: "node.channels", ServedBy: peer.AnyNode}
	callRedis       = peer.Method[struct{}, string]{Name: "node.redis", ServedBy: peer.AnyNode}
	callKeys        = peer.Method[*wire.KeyForwardReq, *wire.KeyForwardResp]{Name: "cell.keys", ServedBy: peer.NodeOfCell, Lane: peer.GatewayLane}
)

func (p *redisPort) registerPeerCalls(s *peer.Services) {
	callSubscribers.Register(s, func(_ context.Context, channels []string) ([]int, error) {
		return p.localSubscribers(channels), p.ready()
	})
	callChannels.Register(s, func(_ context.Context, prefix string) ([]string, error) { return p.localChannels(prefix), p.ready() })
	callRedis.Register(s, func(context.Context, struct{}) (string, error) {
		if p.departing() {
			return "", nil // do not redirect clients here
		}
		return p.addr(), nil
	})
	callKeys.Register(s, func(ctx context.Context, req *wire.KeyForwardReq) (*wire.KeyForwardResp, error) {
		if p.server() == nil {
			return nil, wire.Errorf(wire.Code_UNAVAILABLE, "this node has no Redis port: start the nodes of the first cell with --redis")
		}
		return p.server().ServeForwarded(ctx, req)
	})
}

// sendToFirstCell is a redis.SendFunc.
func (p *redisPort) sendToFirstCell(ctx context.Context, wait time.Duration, req *wire.KeyForwardReq) (*wire.KeyForwardResp, error) {
	return cells.Try(ctx, p.cells, wire.FirstCell, callKeys, wait, req)
}

// localSubscribers returns how many clients of the Redis protocol at this node have subscribed to each
// channel.
func (p *redisPort) localSubscribers(channels []string) []int {
	if p.server() == nil {
		return make([]int, len(channels))
	}
	return p.server().CountSubscribers(channels)
}

// localChannels returns the channels that begin with prefix and have subscribers at this node.
func (p *redisPort) localChannels(prefix string) []string {
	if p.server() == nil {
		return nil
	}
	return p.server().SubscribedChannels(prefix)
}

// subscribers returns how many clients of all nodes have subscribed to each channel.
func (p *redisPort) subscribers(channels []string) []int {
	counts := make([]int, len(channels))
	for _, counted := range gatherSubscribers(p, callSubscribers, channels) {
		for i := range min(len(counted), len(counts)) {
			counts[i] += counted[i]
		}
	}
	return counts
}

// allChannels returns the channels that begin with prefix and have subscribers at any node.
func (p *redisPort) allChannels(prefix string) []string {
	names := slices.Concat(slices.Collect(maps.Values(gatherSubscribers(p, callChannels, prefix)))...)
	slices.Sort(names)
	return slices.Compact(names)
}

// gatherSubscribers sends a request about subscribers to all nodes that are not fenced. The
// subscribers of a dead node reconnect to other nodes, so it retries for a few seconds until
// all nodes respond. It does not wait for another cell of which no node responds.
func gatherSubscribers[Q, A any](p *redisPort, call peer.Method[Q, A], req Q) map[string]A {
	ctx, cancel := context.WithTimeout(p.ctx, roster.CallTimeout)
	defer cancel()
	_ = p.barrier(ctx) // a node that has just joined may have subscribers; without a majority, count the reachable nodes
	for end := p.clock.Now() + 3*roster.CallTimeout; ; {
		byCell := p.listUnfencedWorkers()
		responses, _ := roster.CallWorkers(p.ctx, p.roster, slices.Concat(byCell...), call, req)
		responded := func(w *wire.WorkerRow) bool {
			_, ok := responses[w.GetId()]
			return ok
		}
		incomplete := slices.ContainsFunc(byCell, func(cell []*wire.WorkerRow) bool {
			return slices.ContainsFunc(cell, responded) && slices.ContainsFunc(cell, func(w *wire.WorkerRow) bool { return !responded(w) })
		})
		if !incomplete || p.clock.Now() >= end || env.Sleep(p.ctx, p.clock, overloadedRetry) != nil {
			return responses
		}
	}
}

// listUnfencedWorkers returns the workers that are not fenced, in one list for each cell.
func (p *redisPort) listUnfencedWorkers() [][]*wire.WorkerRow {
	byCell := [][]*wire.WorkerRow{p.roster.UnfencedWorkers()}
	p.roster.View(func(st *store.Reader) {
		for _, r := range st.Cells().Others() {
			byCell = append(byCell, slices.DeleteFunc(slices.Clone(r.GetWorkers()), func(w *wire.WorkerRow) bool {
				return w.GetState() == wire.WorkerState_WORKER_STATE_FENCED
			}))
		}
	})
	return byCell
}

// redirectClients sends the clients of the Redis protocol to another node. The channel is
// closed when that is done.
func (p *redisPort) redirectClients(ctx context.Context) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		if p.server() == nil || !p.server().HasMaintNotificationClients() {
			return
		}
		if to := p.findRedirectTarget(ctx); to != "" {
			p.server().RedirectClients(to, redisDrainTime, ctx.Done())
		}
	}()
	return done
}

// findRedirectTarget returns the Redis address of another node that accepts
// clients now, or "". Some clients wait ten seconds for each command if they
// are redirected to an unreachable node.
func (p *redisPort) findRedirectTarget(ctx context.Context) string {
	var others []*wire.WorkerRow
	p.roster.View(func(st *store.Reader) {
		for _, w := range st.Workers() {
			if w.GetId() != p.roster.Self && w.GetState() == wire.WorkerState_WORKER_STATE_ACTIVE {
				others = append(others, w)
			}
		}
	})
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	for _, w := range others {
		probe, cancel := context.WithTimeout(ctx, redisProbeTimeout)
		addr, err := callRedis.Call(probe, p.roster.Peers, w.GetEndpoint().MgmtAddr(), struct{}{})
		if err == nil && addr != "" && p.acceptsClients(probe, addr) {
			cancel()
			return addr
		}
		cancel()
	}
	return ""
}

// acceptsClients reports whether addr accepts connections and, if clients use
// TLS, presents a certificate for its host, which clients require.
func (p *redisPort) acceptsClients(ctx context.Context, addr string) bool {
	c, err := p.network.Dial(ctx, addr)
	if err != nil {
		return false
	}
	defer c.Close()
	if p.tls == nil {
		return true
	}
	host, _, _ := net.SplitHostPort(addr)
	err = tls.Client(c, &tls.Config{
		ServerName:         host,
		InsecureSkipVerify: true, //nolint:gosec // only the host name is checked: the clients' CAs are unknown
		VerifyConnection:   func(s tls.ConnectionState) error { return s.PeerCertificates[0].VerifyHostname(host) },
	}).HandshakeContext(ctx)
	if err != nil {
		p.log.Warn("Redis clients cannot go to a node whose address is not in its certificate: set --advertise-redis-addr", "addr", addr, "err", err)
	}
	return err == nil
}
