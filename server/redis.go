package server

import (
	"context"
	"crypto/tls"
	"errors"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/gateway/redis"
	"github.com/baton-cluster/baton/internal/node/access"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// openRedis serves clients of the Redis protocol, if it is configured.
func (n *Node) openRedis(context.Context) error {
	if n.cfg.RedisAddr == "" {
		return nil
	}
	l, err := n.cfg.Network.Listen(n.cfg.RedisAddr)
	if err != nil {
		return wire.Errorf(
			wire.Code_UNAVAILABLE,
			"cannot listen on the Redis port %s: %w; stop the process that uses it or choose another --redis",
			n.cfg.RedisAddr,
			err,
		)
	}
	addr := advertisedAddr(n.cfg.AdvertiseRedis, n.cfg.AdvertiseHost, l.Addr())
	if n.cfg.RedisTLS != nil {
		l = tls.NewListener(l, n.cfg.RedisTLS)
	}
	keys := redis.NewKeySpace(redis.KeySpaceConfig{Cluster: n.cluster, Clock: n.cfg.Clock, CheckNode: n.stale.checkLog})
	config := redis.Config{
		Backend:      keys,
		Password:     n.cfg.RedisPassword,
		Now:          n.wall,
		Log:          n.cfg.Log,
		Budget:       n.budget,
		HeldBytesMax: n.cfg.memory().RedisBytes(),
		Contended:    keys.Contended,
		Applied:      n.appliedIndex,
		Subscribers:  n.redis.Subscribers,
		Channels:     n.redis.AllChannels,
	}
	if n.cfg.RedisLogin != nil {
		config.Login = n.redisLogin
	}
	var forwarder *redis.Forwarder
	if n.cells.ID() != wire.FirstCell {
		forwarder = redis.NewForwarder(
			n.ctx,
			n.redis.SendToFirstCell,
			func() time.Duration { return n.cells.Health().Silence(wire.FirstCell) },
		)
		config.Backend, config.Applied = forwarder, forwarder.Applied
		config.Contended = func(string) bool { return true } // this node does not see the first cell's other writers
	}
	server := redis.New(config)
	n.onClose.add(server.Close)
	n.afterClose.add(server.Wait)
	if forwarder != nil {
		n.spawn(func() { forwarder.Run(server, n.cfg.Log) })
	} else {
		n.cluster.FSM().SubscribeKeys(server.PublishEvents)
		server.PublishEvents(n.appliedIndex(), []store.KeyEvent{{Kind: store.KeysMissed}})
		n.spawn(func() { n.closeRedisClientsWhileStale(server) })
	}
	n.redis.SetServer(server, addr)
	n.spawn(func() { _ = server.Serve(l) })
	return nil
}

// closeRedisClientsWhileStale makes subscribers go to another node, because a node that does not follow the log gets no
// messages.
func (n *Node) closeRedisClientsWhileStale(server *redis.Server) {
	for env.Sleep(n.ctx, n.cfg.Clock, 2*time.Second) == nil {
		if n.stale.checkLog() != nil {
			server.CloseClients()
		}
	}
}

// appliedIndex returns the index of the last log entry that this node has
// applied.
func (n *Node) appliedIndex() (index uint64) {
	n.cluster.FSM().View(func(st *store.Reader) { index = st.Index() })
	return index
}

// redisLogin calls Config.RedisLogin, and rejects a prefix that contains glob
// characters.
func (n *Node) redisLogin(user, password string) (prefix string, err error) {
	ctx, cancel := context.WithTimeout(n.ctx, access.AuthorizeTime)
	defer cancel()
	if prefix, err = n.cfg.RedisLogin(ctx, user, password); err != nil {
		return "", err
	}
	if strings.ContainsAny(prefix, `*?[]\`) {
		n.cfg.Log.Error(
			"Config.RedisLogin returned a prefix with a character that patterns use: the client was refused",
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
