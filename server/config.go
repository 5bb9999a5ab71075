// Package server runs a node of a Baton cluster inside your program. A Mux has your
// handlers. [Run] opens a node with it and serves until the process is asked to stop;
// [Open] returns the [Node] itself:
//
//	mux := server.NewMux()
//	mux.Handle("add", func(tx *server.Tx, item []byte) ([]byte, error) { … })
//	err := server.Run(ctx, server.Config{Mux: mux, …})
//
// Package baton is the client, and package admin operates a cluster.
package server

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/director"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/httphost"
	"github.com/baton-cluster/baton/internal/lease"
	"github.com/baton-cluster/baton/internal/monitor"
	"github.com/baton-cluster/baton/internal/raftlog"
	"github.com/baton-cluster/baton/internal/steady"
	"github.com/baton-cluster/baton/internal/wire"
)

// Config of a Node. Name, Data, PKI, UserAddr and MgmtAddr are required, and
// Join or, for a cluster of one, an Expect of 1.
type Config struct {
	// Name is the node's name, unique in the cluster; its certificate in PKI is for
	// that name. pki.Issue lists the valid names.
	Name string
	// Data is the node's own directory; it is made if need be.
	Data string
	// PKI is the directory that `baton pki` makes.
	PKI string
	// UserAddr (UDP) and MgmtAddr (TCP and UDP) are host:port to listen on. Port
	// 0 picks a free one.
	UserAddr, MgmtAddr string
	// HTTPAddr is host:port of the HTTP port, with health, metrics and profiles; empty:
	// none. Its callers are not authenticated, so use a loopback address, or one that
	// only operators reach.
	HTTPAddr string
	// RedisAddr is host:port to serve clients of the Redis protocol on; empty: none. Give
	// it a password unless it is a loopback address. RedisTLS, where set, secures it.
	// AdvertiseRedis is the whole address that clients reach it by; default: the host
	// that others reach this node by, and the port.
	RedisAddr, RedisPassword, AdvertiseRedis string
	RedisTLS                                 *tls.Config
	// RedisLogin decides about clients of the Redis protocol that give a user name. It
	// returns the prefix that all keys of the user must have, for example "shop:", or an
	// error for an unknown user. RedisPassword is that of the user "default". See
	// auth.RedisUsers. It is asked again each second about the credentials of open connections,
	// and any error but a timeout closes them. nil: there are no other users.
	RedisLogin func(ctx context.Context, user, password string) (prefix string, err error)
	// AdvertiseHost is the host that others reach this node by. Its default is the host of
	// MgmtAddr, or, if that stands for all addresses, the address from which this machine
	// reaches the nodes in Join. AdvertiseUser and AdvertiseMgmt are whole host:port
	// addresses, for nodes behind a forwarder.
	AdvertiseHost, AdvertiseUser, AdvertiseMgmt string
	// Authorize decides which clients may open sessions; [Anyone] lets all of them. nil:
	// none may, and sessions that exist can be resumed.
	//
	// It is called before a session is opened and whenever a client attaches to one, at the
	// node that the client is connected to, maybe more than once. That includes clients that
	// return by themselves after a move or a crash (see [AuthRequest].Previous), but not
	// clients with an open token. An error refuses the client with NOT_AUTHORISED and the
	// error's text, or with the code of an [Error] in it. Return [baton.ErrUnavailable] while
	// the answer cannot be determined: the client then tries again. ctx ends after a few
	// seconds, and when the client is lost.
	Authorize func(ctx context.Context, r AuthRequest) (Identity, error)
	// UserRate limits the work that each user with an identity causes at this node, in bytes a
	// second. A call counts as its payload and 2 KiB; docs/security.md has the other amounts.
	// Requests beyond the rate are delayed. Users with [baton.PermitInternal] are exempt.
	// 0: [UserRateDefault]; negative: no limit.
	UserRate int64
	// Web, where set, lets browsers hold sessions.
	Web *Web
	// Join holds management addresses of other nodes.
	Join []string
	// Expect is how many empty nodes form a new cluster together; above 1 they find
	// each other by Join. 0: this node only joins one.
	Expect int
	// NonVoter: this node works but does not vote.
	NonVoter bool
	// TargetVoters is how many servers vote while this node leads; further ones
	// follow, as spares. 0: three, or Expect if that is more.
	TargetVoters int
	// ReplaceDeadAfter is how long a voter must be dead before a spare gets its
	// vote, while this node leads. 0: five minutes; negative: never.
	ReplaceDeadAfter time.Duration
	// ConfirmedReads has this node ask a majority of the voters to confirm every
	// query, instead of answering under its lease. Leases rest on clocks whose rates
	// differ by a bounded part, and on a boot-time clock that does not stop. Where a
	// hypervisor suspends, migrates or clones machines without their noticing, set
	// it on every node.
	ConfirmedReads bool
	// Zone and Capacity (relative weight, 0 counts as 1) guide placement.
	Zone     string
	Capacity uint64
	// Placement is how this node, while it leads, chooses targets: bounded_load
	// (default), least_loaded or zone_spread.
	Placement string
	// ConfirmMove, where set, is asked before a session moves off or onto this
	// node, on any goroutine, and should answer within a second: no answer puts the
	// move off. It is not asked in an emergency, nor after a crash.
	ConfirmMove func(ctx context.Context, m MoveOffer) Confirmation
	tail        *monitor.LogTail // of its log
	// OnKill, where set, ends the process at once: an operator rehearses a failover
	// (admin.Client.Kill). It must not return. Without it the node refuses.
	OnKill func()
	// HoldNotice, where set, gets the notice of this node's death and whom to send it to,
	// whenever either changes. It is to be sent when the node's process has ended, and
	// never before. Default: the process's supervisor has it; see Supervise.
	HoldNotice func(DeathNotice)
	// Profile is local, lan (default) or wan.
	Profile string
	// Lease is how long a worker may serve reads on the word of a majority: a
	// failover waits for it to run out. 200 ms to 5 s; 0: 1 s, and 3 s in profile
	// wan. It holds for the whole cluster: a node that restarts with another value
	// changes it, as admin.Client.SetLimits does.
	Lease time.Duration
	// ByteBudget bounds what all sessions hold together, in bytes. Like Lease, it
	// holds for the whole cluster.
	ByteBudget uint64
	// Mux holds the application; nil: KV().
	Mux *Mux
	// Version is shown in status.
	Version string
	// Log is quiet unless set. While its handler hangs, records are lost, and the node goes on.
	Log *slog.Logger
	// Network and Clock default to the operating system's.
	Network env.Network
	Clock   env.Clock
	// Disk replaces the files under Data.
	Disk raftlog.Disk
}

// nameBytesMax bounds a node's name, as pki and membership do.
const nameBytesMax = 63

// check returns a copy with defaults filled in, or all faults at once.
func (c Config) check() (Config, error) {
	var faults []string
	need := func(ok bool, fault string) {
		if !ok {
			faults = append(faults, fault)
		}
	}
	need(c.Name != "" && len(c.Name) <= nameBytesMax, fmt.Sprintf("Name must have 1 to %d bytes", nameBytesMax))
	need(c.Data != "", "Data must name a directory")
	need(c.PKI != "", "PKI must name the directory that `baton pki init` made")
	need(env.IsHostPort(c.UserAddr), "UserAddr must be host:port")
	need(env.IsHostPort(c.MgmtAddr), "MgmtAddr must be host:port")
	need(c.HTTPAddr == "" || env.IsHostPort(c.HTTPAddr), "HTTPAddr must be host:port")
	need(c.RedisAddr == "" || env.IsHostPort(c.RedisAddr), "RedisAddr must be host:port")
	need(c.RedisAddr == "" || c.RedisPassword != "" || c.RedisLogin != nil || httphost.IsLoopback(c.RedisAddr),
		"RedisPassword or RedisLogin is needed, as RedisAddr is no loopback address: everyone who reaches it could read all keys")
	need(c.AdvertiseRedis == "" || env.IsHostPort(c.AdvertiseRedis), "AdvertiseRedis must be host:port")
	need(c.AdvertiseUser == "" || env.IsHostPort(c.AdvertiseUser), "AdvertiseUser must be host:port")
	need(c.AdvertiseMgmt == "" || env.IsHostPort(c.AdvertiseMgmt), "AdvertiseMgmt must be host:port")
	need(c.Expect > 0 || len(c.Join) > 0, "Expect or Join is needed: to form a cluster, or to find one")
	need(c.Expect <= 1 || len(c.Join) > 0, "Expect above 1 needs Join")
	need(c.TargetVoters >= 0, "TargetVoters must not be negative")
	need(c.Expect >= 0, "Expect must not be negative")
	need(c.Lease == 0 || c.Lease >= lease.TMin && c.Lease <= lease.TMax, fmt.Sprintf("Lease must be %v to %v", lease.TMin, lease.TMax))
	_, policyErr := director.PolicyOf(c.Placement)
	need(policyErr == nil, "Placement must be bounded_load, least_loaded or zone_spread")
	need(c.Web == nil || (c.Web.CertFile == "") == (c.Web.KeyFile == ""), "Web needs both CertFile and KeyFile, or neither")
	for _, a := range c.Join {
		need(env.IsHostPort(a), "Join holds "+strconv.Quote(a)+", which is not host:port")
	}
	if len(faults) > 0 {
		return c, wire.Errorf(wire.Code_BAD_REQUEST, "the node's configuration is wrong: %s", strings.Join(faults, "; "))
	}
	c.setDefaults()
	return c, nil
}

func (c *Config) setDefaults() {
	if c.Mux == nil {
		c.Mux = KV()
	}
	if c.Authorize == nil {
		c.Authorize = noAuthorize
	}
	if c.UserRate == 0 {
		c.UserRate = UserRateDefault
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	c.tail = &monitor.LogTail{}
	c.Log = slog.New(monitor.NewTailHandler(steady.Handler(c.Log.Handler()), c.tail)).With("node", c.Name)
	if c.Network == nil {
		c.Network = env.OSNetwork{LocalIP: localIP(c.MgmtAddr)}
	}
	if c.Clock == nil {
		c.Clock = env.OSClock{}
	}
	if c.Disk == nil {
		c.Disk = raftlog.WALDisk{}
	}
	if c.AdvertiseHost == "" {
		c.AdvertiseHost, _, _ = net.SplitHostPort(c.MgmtAddr)
		if listensOnAll(c.MgmtAddr) {
			c.AdvertiseHost = ownHost(c.Join)
		}
	}
	if c.Version == "" {
		c.Version = "dev"
	}
}

// localIP is the address to dial from: that of a node that listens on a
// specific one, so that peers see where a connection comes from.
func localIP(addr string) net.IP {
	host, _, _ := net.SplitHostPort(addr)
	ip := net.ParseIP(host)
	if ip == nil || ip.IsUnspecified() {
		return nil
	}
	return ip
}

func listensOnAll(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	ip := net.ParseIP(host)
	return ip != nil && ip.IsUnspecified()
}
