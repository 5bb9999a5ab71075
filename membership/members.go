package membership

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"log"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// announceTimeout bounds the wait for a meta update to be broadcast. The
	// update stays queued, so a timeout loses nothing.
	announceTimeout = time.Second
	// leaveTimeout bounds the broadcast of Leave, for which Close may have to
	// wait.
	leaveTimeout = 3 * time.Second
)

// Members runs gossip on one node.
type Members struct {
	cfg       Config
	table     *table
	transport *transport
	keys      *memberlist.Keyring
	keysMu    sync.Mutex // serializes RefreshKeys
	ml        *memberlist.Memberlist
	ctx       context.Context // ends at Close
	cancel    context.CancelFunc
	wg        sync.WaitGroup // counts this package's goroutines, except the transport's
	events    chan struct{}  // signals a change for OnChange; capacity 1
	rejoinNow chan struct{}  // triggers a rejoin now; capacity 1

	mu      sync.Mutex
	peers   func() []string
	cluster string // the cluster id in this node's gossiped metadata
	leaving bool
	left    chan struct{} // closed when Leave has finished; nil before it began
	leftErr error
	closed  bool
	done    chan struct{} // closed when Close has finished
}

// New opens the sockets and starts gossip. It knows no other nodes until
// SetPeers is called. The error is a *wire.Error.
func New(cfg Config) (*Members, error) {
	m, err := newUnstartedMembers(cfg)
	if err != nil {
		if cfg.Packet != nil {
			_ = cfg.Packet.Close()
		}
		return nil, err
	}
	m.transport.start()
	if m.ml, err = memberlist.Create(m.memberlistConfig()); err != nil {
		m.cancel()
		_ = m.transport.Shutdown()
		return nil, wire.Errorf(wire.Code_INTERNAL, "gossip cannot start: %v", err)
	}
	m.wg.Go(m.reportChanges)
	m.wg.Go(m.rejoinLoop)
	return m, nil
}

// newUnstartedMembers validates the configuration and builds a Members without starting it.
func newUnstartedMembers(cfg Config) (*Members, error) {
	if err := cfg.applyDefaults(); err != nil {
		return nil, err
	}
	cluster := string(cfg.ClusterID())
	if len(cluster) > clusterBytesMax {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "a cluster id has at most %d bytes", clusterBytesMax)
	}
	host, port, err := splitAddr(cfg.Advertise)
	if err != nil {
		return nil, err
	}
	ips, err := cfg.resolveHost(context.Background(), host)
	if err != nil {
		return nil, err
	}
	if cfg.Packet == nil {
		if cfg.Packet, err = cfg.Network.ListenPacket(cfg.Advertise); err != nil {
			return nil, wire.Errorf(wire.Code_UNAVAILABLE, "cannot bind UDP %s for gossip: %v", cfg.Advertise, err)
		}
	}
	m := &Members{
		cfg: cfg, events: make(chan struct{}, 1), rejoinNow: make(chan struct{}, 1),
		peers: func() []string { return nil }, cluster: cluster, done: make(chan struct{}),
	}
	keys := cfg.Keys()
	if m.keys, err = memberlist.NewKeyring(keys, keys[0]); err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "a gossip key cannot be used: %v", err)
	}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.table = &table{
		self: cfg.ID, clock: cfg.Clock, probeEvery: cfg.Profile.ProbeEvery, clusterID: cfg.ClusterID,
		local: m.localMeta, changed: m.notifyChange, members: map[string]*entry{},
	}
	m.transport = &transport{
		packet: cfg.Packet, ip: ips[0].AsSlice(), port: int(port), dialFn: cfg.Dial, addrOf: m.table.addr, packetAddr: m.table.packetAddr,
		clock: cfg.Clock, log: cfg.Log, packets: make(chan *memberlist.Packet), streams: make(chan net.Conn),
		open: map[*trackedConn]struct{}{},
	}
	m.transport.ctx, m.transport.cancel = context.WithCancel(m.ctx)
	return m, nil
}

// memberlistConfig returns the memberlist configuration for the profile.
func (m *Members) memberlistConfig() *memberlist.Config {
	p := m.cfg.Profile
	c := memberlist.DefaultLANConfig()
	c.Name = m.cfg.ID
	c.Transport = m.transport
	c.BindPort, c.AdvertisePort = m.transport.port, m.transport.port
	c.Label = gossipLabel(append([]byte(m.cfg.Cell), m.cfg.Key...))
	c.Keyring = m.keys
	c.GossipVerifyIncoming, c.GossipVerifyOutgoing = true, true
	// Our messages are small, and this rules out decompression bombs.
	c.EnableCompression = false
	c.UDPBufferSize = 1200 // fits a link with an MTU of 1280
	c.ProbeInterval, c.ProbeTimeout = p.ProbeEvery, p.ProbeTimeout
	c.SuspicionMult, c.SuspicionMaxTimeoutMult = p.SuspectRounds, 2
	// A node that notices its own slowness slows its probes at most this much,
	// so that detection stays within a small multiple of the profile's.
	c.AwarenessMaxMultiplier = 3
	c.GossipInterval, c.GossipToTheDeadTime = p.GossipEvery, p.KeepDead
	c.PushPullInterval, c.TCPTimeout = p.PushPullEvery, p.StreamTimeout
	// Accept a new address for a dead node at once. Ids are never reused, so it is the same
	// node.
	c.DeadNodeReclaimTime = time.Millisecond
	c.Events, c.Alive, c.Ping, c.Delegate = m.table, m.table, m.table, m.table
	c.Logger = log.New(&logWriter{log: m.cfg.Log, clock: m.cfg.Clock}, "", 0)
	return c
}

// gossipLabel separates the gossip of different clusters and cells before any packet is
// decrypted. It is sent unencrypted, and reveals nothing about the key.
func gossipLabel(key []byte) string {
	sum := sha256.Sum256(append([]byte("baton gossip label"), key...))
	return hex.EncodeToString(sum[:8])
}

// HandleStream takes ownership of an inbound stream from the management port.
func (m *Members) HandleStream(c net.Conn) { m.transport.acceptStream(c) }

// join exchanges member lists with the node at a management address. It
// resolves the host itself, because memberlist would query DNS servers
// directly.
func (m *Members) join(addr string) error {
	host, port, err := splitAddr(addr)
	if err != nil {
		return err
	}
	ips, err := m.cfg.resolveHost(m.ctx, host)
	if err != nil {
		return err
	}
	for _, ip := range ips {
		if _, err = m.ml.Join([]string{netip.AddrPortFrom(ip, port).String()}); err == nil {
			return nil
		}
	}
	return err
}

// List returns all known members, including this node, sorted by id.
func (m *Members) List() []Member { return m.table.list() }

// Alive reports whether gossip considers the node alive (or only suspected),
// and whether the node is known at all.
func (m *Members) Alive(id string) (alive, known bool) { return m.table.alive(id) }

// AddrIfAlive returns the address of a member that seems alive, or "".
func (m *Members) AddrIfAlive(id string) string {
	if alive, _ := m.Alive(id); !alive {
		return ""
	}
	return m.table.addr(id)
}

// localMeta returns the metadata that this node gossips. memberlist calls it under its lock.
func (m *Members) localMeta() meta {
	m.mu.Lock()
	defer m.mu.Unlock()
	return meta{leaving: m.leaving, name: m.cfg.Name, addr: m.cfg.Advertise, cluster: m.cluster}
}

// notifyChange schedules a call of OnChange.
func (m *Members) notifyChange() {
	select {
	case m.events <- struct{}{}:
	default:
	}
}

// reportChanges calls OnChange after each change, until Close.
func (m *Members) reportChanges() {
	for {
		select {
		case <-m.ctx.Done():
			return
		case <-m.events:
			m.cfg.OnChange()
		}
	}
}

// Leave announces that this node leaves permanently, so that the others list it
// as left and not as dead. It blocks until the message was sent, ctx ends, or a
// few seconds have passed. A second call waits for the first. Call Close
// afterwards.
func (m *Members) Leave(ctx context.Context) error {
	m.mu.Lock()
	if m.closed {
		m.mu.Unlock()
		return wire.Errorf(wire.Code_SHUTTING_DOWN, "gossip has stopped")
	}
	if m.left == nil {
		m.left = make(chan struct{})
		m.leaving = true
		m.wg.Go(m.leave) // before closed can be set, so that Close waits for this goroutine
	}
	left := m.left
	m.mu.Unlock()
	select {
	case <-left:
		m.mu.Lock()
		defer m.mu.Unlock()
		return m.leftErr
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (m *Members) leave() {
	_ = m.ml.UpdateNode(announceTimeout) // Leave broadcasts too, so an error is harmless
	err := m.ml.Leave(leaveTimeout)
	if err != nil {
		err = wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "other nodes may not have received the leave message: %v", err)
	}
	m.mu.Lock()
	m.leftErr = err
	m.mu.Unlock()
	close(m.left)
}

// Close stops gossip, closes the socket and all streams, and waits for this
// package's goroutines. Without a prior Leave, other nodes will consider this
// node dead. Close may be called repeatedly.
func (m *Members) Close() error {
	m.mu.Lock()
	if m.closed {
		m.mu.Unlock()
		<-m.done
		return nil
	}
	m.closed = true
	m.mu.Unlock()
	defer close(m.done)
	m.cancel()
	m.transport.closeStreams() // first, so that nothing below waits for the network
	m.wg.Wait()
	if err := m.ml.Shutdown(); err != nil {
		return wire.Errorf(wire.Code_INTERNAL, "gossip did not stop cleanly: %v", err)
	}
	return nil
}
