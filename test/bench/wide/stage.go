package main

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/bench/nodes"
	"github.com/baton-cluster/baton/test/resp"
)

// stage is three nodes, an app in each language, and a client for each port. The Redis client is at the leader.
type stage struct {
	cluster *nodes.Cluster
	apps    localcluster.Programs
	backEnd *backend.Client
	logins  *backend.Logins
	client  *baton.Client
	redis   *resp.Conn
}

func (s *stage) start(ctx context.Context) (err error) {
	var redisAddrs []string
	s.cluster, err = nodes.Start(ctx, *program, "", "wan", func(c *nodes.Cluster) (err error) {
		c.AddFlags("--set=disk-budget=4GiB")
		redisAddrs, err = c.EnableRedis()
		return err
	})
	if err != nil {
		return err
	}
	tokens := map[string]string{}
	err = s.cluster.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		for _, role := range []string{admin.RoleBackend, admin.RoleApp} {
			if tokens[role], _, err = a.CreateAPIToken(ctx, admin.APITokenRequest{Name: role, Role: role}); err != nil {
				break
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	return errors.Join(s.connect(ctx, tokens[admin.RoleBackend], redisAddrs), s.startApps(ctx, tokens[admin.RoleApp]))
}

func (s *stage) connect(ctx context.Context, token string, redisAddrs []string) (err error) {
	if s.backEnd, err = backend.New(backend.Config{Nodes: s.cluster.WebURLs(), Token: token}); err != nil {
		return err
	}
	if s.logins, err = s.backEnd.Logins("shop"); err != nil {
		return err
	}
	if s.client, err = baton.Dial(ctx, baton.ClientConfig{Addrs: s.cluster.UserAddrs(0), PKI: s.cluster.PKI}); err != nil {
		return err
	}
	roles, err := s.cluster.Roles(ctx)
	if err != nil {
		return err
	}
	conn, err := net.Dial("tcp", redisAddrs[slices.Index(s.cluster.Nodes, roles[nodes.Leader])])
	if err == nil {
		s.redis = resp.NewConn(conn)
	}
	return err
}

func (s *stage) startApps(ctx context.Context, token string) error {
	env := []string{"BATON_NODES=" + strings.Join(s.cluster.WebURLs(), ","), "BATON_APP_TOKEN=" + token, "PYTHONPATH=sdk/python/src"}
	commands := [][]string{{"node", "test/bench/wide/app.ts"}, {"bin/python-env/bin/python", "test/bench/wide/app.py"}}
	for _, command := range commands {
		if _, err := s.apps.Start(filepath.Join(s.cluster.Dir, filepath.Base(command[1])+".log"), env, command...); err != nil {
			return err
		}
	}
	return harness.Retry(ctx, 100*time.Millisecond, func(ctx context.Context) error {
		st, err := s.cluster.Status(ctx)
		if err == nil && slices.ContainsFunc(st.Nodes, func(n admin.NodeStatus) bool { return len(n.AppPrefixes) < len(commands) }) {
			err = errors.New("the apps have not connected: " + s.apps.Started[0].Tail(5) + s.apps.Started[1].Tail(5))
		}
		return err
	})
}

// meters counts the processor time of this process, of the apps and of the nodes.
func (s *stage) meters() []harness.Meter {
	var apps []int
	for _, p := range s.apps.Started {
		apps = append(apps, p.PID())
	}
	return []harness.Meter{harness.ClientMeter(), harness.ProcessorMeter("app", apps...), s.cluster.ProcessorMeter()}
}

func (s *stage) close() {
	if s.client != nil {
		_ = s.client.Close()
	}
	s.apps.Close()
	if s.cluster != nil {
		s.cluster.Close()
	}
}
