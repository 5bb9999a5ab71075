package membership

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// KeyBytes is the size of the gossip key (AES-256).
	KeyBytes = 32
	// idBytesMax, nameBytesMax, addrBytesMax and clusterBytesMax keep a node's gossiped
	// metadata within memberlist's 512 bytes.
	idBytesMax      = 64
	nameBytesMax    = 63
	addrBytesMax    = 255
	clusterBytesMax = 64
	// membersMax bounds the table. When it is full, the member that has been dead
	// longest is evicted; if all are alive, new members are rejected.
	membersMax = 4096
	// resolveTimeout bounds looking up a host name.
	resolveTimeout = 5 * time.Second
)

// Profile is a set of timings. Detection of a dead node takes about
// ProbeEvery·(2 + SuspectRounds) in a cluster of three.
type Profile struct {
	// ProbeEvery is the interval between probes, each of one other node.
	ProbeEvery time.Duration
	// ProbeTimeout is the timeout of a direct probe, after which other nodes
	// probe indirectly. It must be well below ProbeEvery.
	ProbeTimeout time.Duration
	// SuspectRounds is the number of probe intervals in which a suspected node
	// can refute the suspicion.
	SuspectRounds int
	// GossipEvery is the interval between gossip messages.
	GossipEvery time.Duration
	// PushPullEvery is the interval of full exchanges with one random node.
	PushPullEvery time.Duration
	// StreamTimeout bounds dialling and each full exchange.
	StreamTimeout time.Duration
	// RejoinEvery is the interval of redialling peers that are missing.
	RejoinEvery time.Duration
	// KeepDead is how long gossip is still sent to a dead node, so that it can
	// refute its death.
	KeepDead time.Duration
}

// The profiles, by how far apart the nodes are.
var (
	// Local detects a failure in about a second. It suits one machine or one
	// rack.
	Local = Profile{
		ProbeEvery: 200 * time.Millisecond, ProbeTimeout: 100 * time.Millisecond, SuspectRounds: 3,
		GossipEvery: 50 * time.Millisecond, PushPullEvery: 5 * time.Second, StreamTimeout: 2 * time.Second,
		RejoinEvery: time.Second, KeepDead: 15 * time.Second,
	}
	// LAN, the default, detects a failure in just over a second, which
	// outlasts a stall. It suits one site.
	LAN = Profile{
		ProbeEvery: 250 * time.Millisecond, ProbeTimeout: 125 * time.Millisecond, SuspectRounds: 3,
		GossipEvery: 200 * time.Millisecond, PushPullEvery: 15 * time.Second, StreamTimeout: 5 * time.Second,
		RejoinEvery: 3 * time.Second, KeepDead: 30 * time.Second,
	}
	// WAN detects a failure in about ten seconds. It suits round trips of up to a
	// second.
	WAN = Profile{
		ProbeEvery: 1500 * time.Millisecond, ProbeTimeout: time.Second, SuspectRounds: 5,
		GossipEvery: 400 * time.Millisecond, PushPullEvery: 30 * time.Second, StreamTimeout: 10 * time.Second,
		RejoinEvery: 10 * time.Second, KeepDead: time.Minute,
	}
)

// ProfileNamed returns local, lan or wan.
func ProfileNamed(name string) (Profile, error) {
	switch name {
	case "local":
		return Local, nil
	case "lan":
		return LAN, nil
	case "wan":
		return WAN, nil
	}
	return Profile{}, wire.Errorf(wire.Code_BAD_REQUEST, "unknown profile %q; choose local, lan or wan", name)
}

// Config configures the gossip of one node.
type Config struct {
	// ID is the node's id: unique, and never used again by another node.
	ID string
	// Name is the node's human-readable name.
	Name    string
	Network env.Network // used only if Packet is nil
	Clock   env.Clock
	// Packet is the UDP socket, bound to the management port's number. New takes
	// ownership: the socket is closed by Close, or if New fails. If Packet is
	// nil, New binds Advertise.
	Packet net.PacketConn
	// Advertise is the management address (host:port) at which other nodes reach
	// this node, by packet and stream. If it has a host name, they resolve the
	// name again when the node does not respond.
	Advertise string
	// Key is 32 bytes, the same on all nodes, for this purpose only.
	Key []byte
	// Keys, if set, returns the encryption keys; Key then only identifies the
	// cluster. Packets are encrypted with the first key, and accepted with any
	// key that Keys returned during New. The order may change.
	Keys func() [][]byte
	// ClusterID returns the cluster's id, or nil while it is unknown. Nodes with
	// a different id are rejected. It must be quick, and must not call Members.
	ClusterID func() []byte
	// Cell is the name of this node's cell; empty for the first cell. Gossip stays within a cell.
	Cell string
	// Dial opens a stream to a management port (TLS, with gossip's ALPN).
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Profile holds the timings. The zero value means LAN.
	Profile Profile
	Log     *slog.Logger // nil discards all messages
	// OnChange is called, on one goroutine, after members joined, left or
	// changed. Several changes may be coalesced into one call. Close waits for
	// it, so it must not call Close.
	OnChange func()
}

// applyDefaults sets the defaults and validates the configuration.
func (c *Config) applyDefaults() error {
	bad := func(format string, args ...any) error { return wire.Errorf(wire.Code_BAD_REQUEST, format, args...) }
	if c.Clock == nil {
		c.Clock = env.OSClock{}
	}
	if c.Network == nil {
		c.Network = env.OSNetwork{}
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.ClusterID == nil {
		c.ClusterID = func() []byte { return nil }
	}
	if c.Keys == nil {
		c.Keys = func() [][]byte { return [][]byte{c.Key} }
	}
	if c.OnChange == nil {
		c.OnChange = func() {}
	}
	if c.Profile == (Profile{}) {
		c.Profile = LAN
	}
	p := c.Profile
	switch {
	case c.ID == "" || len(c.ID) > idBytesMax:
		return bad("a node id has 1 to %d bytes", idBytesMax)
	case len(c.Name) > nameBytesMax:
		return bad("a node name has at most %d bytes", nameBytesMax)
	case len(c.Advertise) > addrBytesMax:
		return bad("an address has at most %d bytes", addrBytesMax)
	case len(c.Key) != KeyBytes:
		return bad("the gossip key has %d bytes; it must have %d", len(c.Key), KeyBytes)
	case c.Dial == nil:
		return bad("gossip needs a function that opens streams")
	case p.ProbeEvery <= 0 || p.ProbeTimeout <= 0 || p.ProbeTimeout >= p.ProbeEvery || p.SuspectRounds <= 0 ||
		p.GossipEvery <= 0 || p.PushPullEvery <= 0 || p.StreamTimeout <= 0 || p.RejoinEvery <= 0 || p.KeepDead <= 0:
		return bad("a gossip profile needs positive timings, and a probe timeout below its interval")
	}
	return nil
}

// splitAddr splits host:port.
func splitAddr(addr string) (host string, port uint16, err error) {
	host, text, err := net.SplitHostPort(addr)
	if err == nil && host != "" {
		var n uint64
		if n, err = strconv.ParseUint(text, 10, 16); err == nil && n > 0 {
			return host, uint16(n), nil
		}
	}
	return "", 0, wire.Errorf(wire.Code_BAD_REQUEST, "%q is not a management address; give host:port", addr)
}

// resolveHost returns the IP addresses of a host name or IP literal.
func (c *Config) resolveHost(ctx context.Context, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip.Unmap()}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	resolver, ok := c.Network.(env.Resolver)
	if !ok {
		resolver = env.OSNetwork{}
	}
	ips, err := resolver.LookupHost(ctx, host)
	if err != nil {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the host %q cannot be found (%w); check the name, or use an IP address", host, err)
	}
	for i := range ips {
		ips[i] = ips[i].Unmap() // memberlist compares addresses as bytes
	}
	return ips, nil
}
