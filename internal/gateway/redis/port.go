package redis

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
	"github.com/baton-cluster/baton/internal/leader/cells"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/node/roster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	// redirectTime is how long redirected clients have to finish their commands and connect to
	// another node.
	redirectTime = 3 * time.Second
	// probeTimeout bounds the check whether another node can accept
	// redirected clients.
	probeTimeout = time.Second
	// gatherRetry is the pause before the nodes are asked about their subscribers again.
	gatherRetry = 50 * time.Millisecond
)

// PortConfig holds the dependencies of a Port.
type PortConfig struct {
	Roster *roster.Roster
	Cells  *cells.Client
	// Barrier returns when this node has applied all committed entries.
	Barrier func(context.Context) error
	// Ready returns an error while the node starts or stops.
	Ready     func() error
	Departing func() bool
	TLS       *tls.Config // nil if clients use no TLS
	Network   env.Network
	Clock     env.Clock
	Log       *slog.Logger
}

// Port is the part of the Redis port that involves other nodes: it counts the subscribers
// of the whole cluster, forwards commands to the first cell, and redirects clients at a shutdown. Every
// node has one, because a node without a Redis port still responds to the others.
type Port struct {
	ctx  context.Context // ends when the node stops
	cfg  PortConfig
	open atomic.Pointer[openPort] // nil until the port is open
}

// NewPort returns a port that is not open yet. ctx must end when the node stops.
func NewPort(ctx context.Context, cfg PortConfig) *Port {
	return &Port{ctx: ctx, cfg: cfg}
}

// SetServer records the server that serves the port's clients, and its advertised address.
func (p *Port) SetServer(server *Server, addr string) {
	p.open.Store(&openPort{server, addr})
}

// openPort is a Redis port that serves clients.
type openPort struct {
	server *Server
	addr   string // advertised
}

// Server returns the port's server, nil if the port is not open.
func (p *Port) Server() *Server {
	if open := p.open.Load(); open != nil {
		return open.server
	}
	return nil
}

// Addr returns the port's advertised address, empty if the port is not open.
func (p *Port) Addr() string {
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
	callKeys        = peer.Method[*wire.KeyForwardReq, *wire.KeyForwardResp]{
		Name:     "cell.keys",
		ServedBy: peer.NodeOfCell,
		Lane:     peer.GatewayLane,
	}
)

// RegisterPeerCalls serves the calls of the Redis ports of other nodes.
func (p *Port) RegisterPeerCalls(s *peer.Services) {
	callSubscribers.Register(s, func(_ context.Context, channels []string) ([]int, error) {
		return p.localSubscribers(channels), p.cfg.Ready()
	})
	callChannels.Register(s, func(_ context.Context, prefix string) ([]string, error) {
		return p.localChannels(prefix), p.cfg.Ready()
	})
	callRedis.Register(s, func(context.Context, struct{}) (string, error) {
		if p.cfg.Departing() {
			return "", nil // do not redirect clients here
		}
		return p.Addr(), nil
	})
	callKeys.Register(s, func(ctx context.Context, req *wire.KeyForwardReq) (*wire.KeyForwardResp, error) {
		if p.Server() == nil {
			return nil, wire.Errorf(wire.Code_UNAVAILABLE, "this node has no Redis port: start the nodes of the first cell with --redis")
		}
		return p.Server().ServeForwarded(ctx, req)
	})
}

// SendToFirstCell is a SendFunc.
func (p *Port) SendToFirstCell(ctx context.Context, wait time.Duration, req *wire.KeyForwardReq) (*wire.KeyForwardResp, error) {
	return cells.Try(ctx, p.cfg.Cells, wire.FirstCell, callKeys, wait, req)
}

// localSubscribers returns how many clients of the Redis protocol at this node have subscribed to each
// channel.
func (p *Port) localSubscribers(channels []string) []int {
	if p.Server() == nil {
		return make([]int, len(channels))
	}
	return p.Server().CountSubscribers(channels)
}

// localChannels returns the channels that begin with prefix and have subscribers at this node.
func (p *Port) localChannels(prefix string) []string {
	if p.Server() == nil {
		return nil
	}
	return p.Server().SubscribedChannels(prefix)
}

// Subscribers returns how many clients of all nodes have subscribed to each channel.
func (p *Port) Subscribers(channels []string) []int {
	counts := make([]int, len(channels))
	for _, counted := range gatherSubscribers(p, callSubscribers, channels) {
		for i := range min(len(counted), len(counts)) {
			counts[i] += counted[i]
		}
	}
	return counts
}

// AllChannels returns the channels that begin with prefix and have subscribers at any node.
func (p *Port) AllChannels(prefix string) []string {
	names := slices.Concat(slices.Collect(maps.Values(gatherSubscribers(p, callChannels, prefix)))...)
	slices.Sort(names)
	return slices.Compact(names)
}

// gatherSubscribers sends a request about subscribers to all nodes that are not fenced. The
// subscribers of a dead node reconnect to other nodes, so it retries for a few seconds until
// all nodes respond. It does not wait for another cell of which no node responds.
func gatherSubscribers[Q, A any](p *Port, call peer.Method[Q, A], req Q) map[string]A {
	ctx, cancel := context.WithTimeout(p.ctx, roster.CallTimeout)
	defer cancel()
	_ = p.cfg.Barrier(ctx) // a node that has just joined may have subscribers; without a majority, count the reachable nodes
	for end := p.cfg.Clock.Now() + 3*roster.CallTimeout; ; {
		byCell := p.listUnfencedWorkers()
		responses, _ := roster.CallWorkers(p.ctx, p.cfg.Roster, slices.Concat(byCell...), call, req)
		responded := func(w *wire.WorkerRow) bool {
			_, ok := responses[w.GetId()]
			return ok
		}
		incomplete := slices.ContainsFunc(byCell, func(cell []*wire.WorkerRow) bool {
			return slices.ContainsFunc(cell, responded) && slices.ContainsFunc(cell, func(w *wire.WorkerRow) bool { return !responded(w) })
		})
		if !incomplete || p.cfg.Clock.Now() >= end || env.Sleep(p.ctx, p.cfg.Clock, gatherRetry) != nil {
			return responses
		}
	}
}

// listUnfencedWorkers returns the workers that are not fenced, in one list for each cell.
func (p *Port) listUnfencedWorkers() [][]*wire.WorkerRow {
	byCell := [][]*wire.WorkerRow{p.cfg.Roster.UnfencedWorkers()}
	p.cfg.Roster.View(func(st *store.Reader) {
		for _, r := range st.Cells().Others() {
			byCell = append(byCell, slices.DeleteFunc(slices.Clone(r.GetWorkers()), func(w *wire.WorkerRow) bool {
				return w.GetState() == wire.WorkerState_WORKER_STATE_FENCED
			}))
		}
	})
	return byCell
}

// RedirectClients sends the clients of the Redis protocol to another node. The channel is
// closed when that is done.
func (p *Port) RedirectClients(ctx context.Context) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		if p.Server() == nil || !p.Server().HasMaintNotificationClients() {
			return
		}
		if to := p.findRedirectTarget(ctx); to != "" {
			p.Server().RedirectClients(to, redirectTime, ctx.Done())
		}
	}()
	return done
}

// findRedirectTarget returns the Redis address of another node that accepts
// clients now, or "". Some clients wait ten seconds for each command if they
// are redirected to an unreachable node.
func (p *Port) findRedirectTarget(ctx context.Context) string {
	var others []*wire.WorkerRow
	p.cfg.Roster.View(func(st *store.Reader) {
		for _, w := range st.Workers() {
			if w.GetId() != p.cfg.Roster.Self && w.GetState() == wire.WorkerState_WORKER_STATE_ACTIVE {
				others = append(others, w)
			}
		}
	})
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	for _, w := range others {
		probe, cancel := context.WithTimeout(ctx, probeTimeout)
		addr, err := callRedis.Call(probe, p.cfg.Roster.Peers, w.GetEndpoint().MgmtAddr(), struct{}{})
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
func (p *Port) acceptsClients(ctx context.Context, addr string) bool {
	c, err := p.cfg.Network.Dial(ctx, addr)
	if err != nil {
		return false
	}
	defer c.Close()
	if p.cfg.TLS == nil {
		return true
	}
	host, _, _ := net.SplitHostPort(addr)
	err = tls.Client(c, &tls.Config{
		ServerName:         host,
		InsecureSkipVerify: true, //nolint:gosec // only the host name is checked: the clients' CAs are unknown
		VerifyConnection:   func(s tls.ConnectionState) error { return s.PeerCertificates[0].VerifyHostname(host) },
	}).HandshakeContext(ctx)
	if err != nil {
		p.cfg.Log.Warn(
			"Redis clients cannot go to a node whose address is not in its certificate: set --advertise-redis-addr",
			"addr", addr,
			"err", err,
		)
	}
	return err == nil
}
