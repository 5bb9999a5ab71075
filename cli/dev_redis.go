package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"

	"github.com/baton-cluster/baton/gateway/redis"
	"github.com/baton-cluster/baton/lab/localcluster"
)

// devAgent is the Redis agent of the command "dev". Without an address it does nothing.
type devAgent struct {
	con      console // a copy, because serveAgent replaces the streams, which other goroutines use
	addr     string
	nodes    []redis.Remote
	listener net.Listener
}

// listen enables the Redis ports of the nodes, which must not have started yet, and binds the agent's address.
func (a *devAgent) listen(f *localcluster.Cluster) error {
	if a.addr == "" {
		return nil
	}
	if err := checkAgentExposure(a.addr, ""); err != nil {
		return errors.New("--redis: only loopback addresses are allowed")
	}
	addrs, err := f.EnableRedis()
	if err != nil {
		return err
	}
	for _, addr := range addrs {
		a.nodes = append(a.nodes, redis.Remote{Addr: addr, User: "default"})
	}
	if a.listener, err = net.Listen("tcp", a.addr); err != nil {
		return fmt.Errorf("--redis: %w", err)
	}
	return nil
}

// run serves Redis clients until ctx ends. It waits for no pending command, because the nodes end too.
func (a *devAgent) run(ctx context.Context) error {
	if a.addr == "" {
		return nil
	}
	err := serveAgent(ctx, ctx.Done(), &a.con, a.listener, agentFlags{user: "default"}, a.nodes, "", slog.LevelWarn)
	if ctx.Err() != nil {
		return nil
	}
	return err
}
