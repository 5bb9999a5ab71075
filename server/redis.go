package server

import (
	"context"
	"crypto/tls"
	"errors"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/gateway/redis"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/httphost"
	"github.com/baton-cluster/baton/server/internal/access"
	"github.com/baton-cluster/baton/server/internal/monitor"
)

// Redis configures the port for clients of the Redis protocol.
type Redis struct {
	// Addr is the host:port to listen on; empty disables the port. Unless it is a
	// loopback address, it needs Password or Authenticate.
	Addr string
	// Advertise is the host:port at which clients reach the port. The default is
	// Config.AdvertiseHost with the port of Addr.
	Advertise string
	// TLS, if set, enables TLS. To announce the certificate's end, the node also calls GetCertificate with an empty hello.
	TLS *tls.Config
	// Password is the password of the user "default".
	Password string
	// Authenticate authenticates clients that send a user name. It returns the prefix
	// that all the user's keys must have, for example "shop:", or an error for an
	// unknown user; see auth.RedisUsers. It is called again every second with the
	// credentials of open connections, and any error except a timeout closes
	// them. If it is nil, the only user is "default".
	Authenticate func(ctx context.Context, user, password string) (prefix string, err error)
}

// check calls need with each condition that r must meet.
func (r Redis) check(need func(ok bool, fault string)) {
	need(r.Addr == "" || env.IsHostPort(r.Addr), "Redis.Addr must be host:port")
	need(r.Addr == "" || r.Password != "" || r.Authenticate != nil || httphost.IsLoopback(r.Addr),
		"Redis.Password or Redis.Authenticate (--redis-password-file or --redis-users) is needed, as Redis.Addr is no loopback address: "+
			"everyone who reaches it could read all keys")
	need(r.Advertise == "" || env.IsHostPort(r.Advertise), "Redis.Advertise must be host:port")
}

// redisPort is the node's Redis port, open or not.
type redisPort struct {
	*redis.Port
	listener net.Listener // nil until the port is bound
}

// metrics returns nil until the port opens, which is after the node has begun to serve.
func (p *redisPort) metrics() monitor.RedisSource {
	if server := p.Server(); server != nil {
		return server
	}
	return nil
}

// recentRefusals returns the sorted names of the commands, functions and limits that the port has refused in the last hour.
func (p *redisPort) recentRefusals(now time.Time) []string {
	if server := p.Server(); server != nil {
		return slices.Sorted(maps.Keys(server.Refusals(now.Add(-time.Hour))))
	}
	return nil
}

// prepareRedis creates the port, and registers its calls between nodes.
func (n *Node) prepareRedis(context.Context) error {
	config := redis.PortConfig{
		Cluster: n.cluster, Roster: n.roster, Cells: n.cells,
		CheckLog: n.stale.checkLog, Ready: n.checkReady, Departing: n.departure.UnderWay,
		TLS: n.cfg.Redis.TLS, Password: n.cfg.Redis.Password, Budget: n.budget, HeldBytesMax: n.cfg.memory().RedisBytes(),
		Network: n.cfg.Network, Clock: n.cfg.Clock, Now: n.wall, Log: n.cfg.Log,
	}
	if n.cfg.Redis.TLS == nil {
		config.CheckClient = n.checkPlainClient
	}
	if n.cfg.Redis.Authenticate != nil {
		config.Authenticate = n.authenticateRedisUser
	}
	n.redis.Port = redis.NewPort(n.ctx, config)
	n.redis.RegisterPeerCalls(n.services)
	return nil
}

// bindRedis binds the Redis port, if it is configured and not bound yet.
func (n *Node) bindRedis() error {
	if n.cfg.Redis.Addr == "" || n.redis.listener != nil {
		return nil
	}
	l, err := n.cfg.Network.Listen(n.cfg.Redis.Addr)
	if err != nil {
		return wire.Errorf(
			wire.Code_UNAVAILABLE,
			"cannot listen on the Redis port %s: %w; stop the process that uses it or choose another --redis",
			n.cfg.Redis.Addr,
			err,
		)
	}
	n.redis.listener = l
	n.onClose.add(func() { _ = l.Close() })
	return nil
}

// openRedis serves clients of the Redis protocol, if it is configured.
func (n *Node) openRedis(context.Context) error {
	if err := n.bindRedis(); err != nil || n.redis.listener == nil {
		return err
	}
	l := n.redis.listener
	n.redis.Open(l, advertisedAddr(n.cfg.Redis.Advertise, n.cfg.AdvertiseHost, l.Addr()))
	n.onClose.add(n.redis.Close)
	n.afterClose.add(n.redis.Wait)
	return nil
}

// authenticateRedisUser calls Config.Redis.Authenticate, and rejects a prefix that contains glob
// characters.
func (n *Node) authenticateRedisUser(user, password string) (prefix string, err error) {
	ctx, cancel := context.WithTimeout(n.ctx, access.AuthorizeTime)
	defer cancel()
	if prefix, err = n.cfg.Redis.Authenticate(ctx, user, password); err != nil {
		return "", err
	}
	if strings.ContainsAny(prefix, `*?[]\`) {
		n.cfg.Log.Error(
			"Config.Redis.Authenticate returned a prefix with a character that patterns use: the client was refused",
			"user", user,
			"prefix", prefix,
		)
		return "", errors.New("the prefix cannot be used")
	}
	return prefix, nil
}

// RedisAddr returns the address at which clients of the Redis protocol reach the node,
// empty if there is none.
func (n *Node) RedisAddr() string { return n.redis.Addr() }
