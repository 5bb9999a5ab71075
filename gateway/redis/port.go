package redis

import (
	"context"
	"crypto/tls"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/cells"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/keyspace"
	"github.com/baton-cluster/baton/store/state"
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
	// staleCheckInterval is how often the port checks that its node follows the log.
	staleCheckInterval = 2 * time.Second
)

// PortConfig holds the dependencies of a Port.
type PortConfig struct {
	Cluster *cluster.Cluster
	Roster  *roster.Roster
	Cells   *cells.Client
	// CheckLog returns an error while the node does not follow the log.
	CheckLog func() error
	// Ready returns an error while the node starts or stops.
	Ready     func() error
	Departing func() bool
	TLS       *tls.Config // nil if clients use no TLS
	// CheckClient is that of Config.
	CheckClient func(local, remote string) error
	Network     env.Network
	Clock       env.Clock
	Log         *slog.Logger

	// The port passes these to its Server; see Config.
	Password     string
	Authenticate func(user, password string) (prefix string, err error)
	Now          func() time.Time
	Budget       *connlimit.Budget
	HeldBytesMax int64
}

// Port connects a Server to the cluster: it chooses the store, counts the subscribers of all
// nodes, and redirects clients at a shutdown. Every node has one, because a node that does not
// open its port still responds to the others.
type Port struct {
	ctx  context.Context // ends when the node stops
	cfg  PortConfig
	open atomic.Pointer[openPort] // nil until the port is open
	jobs sync.WaitGroup
}

// NewPort returns a port that is not open yet. ctx must end when the node stops.
func NewPort(ctx context.Context, cfg PortConfig) *Port {
	return &Port{ctx: ctx, cfg: cfg}
}

// Open begins to serve clients on l. addr is the address at which they reach it. The node must have
// joined its cell.
func (p *Port) Open(l net.Listener, addr string) {
	if p.cfg.TLS != nil {
		l = tls.NewListener(l, p.cfg.TLS)
	}
	config := Config{
		Password:     p.cfg.Password,
		Authenticate: p.cfg.Authenticate,
		CheckClient:  p.cfg.CheckClient,
		Now:          p.cfg.Now,
		Log:          p.cfg.Log,
		Budget:       p.cfg.Budget,
		HeldBytesMax: p.cfg.HeldBytesMax,
		Subscribers:  p.allSubscribers,
		Channels:     p.allChannels,
	}
	var server *Server
	if p.cfg.Cells.ID() == wire.FirstCell {
		server = p.startOnReplica(config)
	} else {
		server = p.startForwarding(config)
	}
	p.open.Store(&openPort{server, addr})
	p.jobs.Go(func() { _ = server.Serve(l) })
}

// startOnReplica returns a server for the keys of this node's own cell.
func (p *Port) startOnReplica(config Config) *Server {
	keys := NewKeySpace(KeySpaceConfig{Cluster: p.cfg.Cluster, Clock: p.cfg.Clock, CheckNode: p.cfg.CheckLog})
	config.Store, config.Applied, config.Contended = keys, p.appliedIndex, keys.Contended
	server := New(config)
	p.cfg.Cluster.FSM().SubscribeKeys(server.PublishEvents)
	server.PublishEvents(p.appliedIndex(), []keyspace.Event{{Kind: keyspace.Missed}})
	p.jobs.Go(func() { p.closeClientsWhileStale(server) })
	return server
}

// startForwarding returns a server that sends its commands to the first cell.
func (p *Port) startForwarding(config Config) *Server {
	forwarder := NewForwarder(p.ctx, p.sendToFirstCell, func() time.Duration { return p.cfg.Cells.Health().Silence(wire.FirstCell) })
	config.Store, config.Applied = forwarder, forwarder.Applied
	config.Contended = func(string) bool { return true } // this node does not see the first cell's other writers
	server := New(config)
	p.jobs.Go(func() { forwarder.Run(server, p.cfg.Log) })
	return server
}

// closeClientsWhileStale makes subscribers go to another node, because a node that does not follow the log gets no
// messages.
func (p *Port) closeClientsWhileStale(server *Server) {
	for env.Sleep(p.ctx, p.cfg.Clock, staleCheckInterval) == nil {
		if p.cfg.CheckLog() != nil {
			server.CloseClients()
		}
	}
}

// appliedIndex returns the index of the last log entry that this node has applied.
func (p *Port) appliedIndex() (index uint64) {
	p.cfg.Cluster.FSM().View(func(st *state.Reader) { index = st.Index() })
	return index
}

// Drain calls Server.Drain if the port is open.
func (p *Port) Drain(ctx context.Context) {
	if server := p.Server(); server != nil {
		server.Drain(ctx.Done())
	}
}

// Close closes the listener and the connections of an open port.
func (p *Port) Close() { p.Server().Close() }

// Wait returns when the port's goroutines have ended. Call it after Close, once the port's context has ended.
func (p *Port) Wait() {
	p.Server().Wait()
	p.jobs.Wait()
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

// sendToFirstCell is a SendFunc.
func (p *Port) sendToFirstCell(ctx context.Context, wait time.Duration, req *wire.KeyForwardReq) (*wire.KeyForwardResp, error) {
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

// allSubscribers returns how many clients of all nodes have subscribed to each channel.
func (p *Port) allSubscribers(channels []string) []int {
	counts := make([]int, len(channels))
	for _, counted := range gatherSubscribers(p, callSubscribers, channels) {
		for i := range min(len(counted), len(counts)) {
			counts[i] += counted[i]
		}
	}
	return counts
}

// allChannels returns the channels that begin with prefix and have subscribers at any node.
func (p *Port) allChannels(prefix string) []string {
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
	_ = p.cfg.Cluster.Barrier(ctx) // a node that has just joined may have subscribers; without a majority, count the reachable nodes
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
	p.cfg.Roster.View(func(st *state.Reader) {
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
	p.cfg.Roster.View(func(st *state.Reader) {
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
