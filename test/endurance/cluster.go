package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
)

// cluster is three nodes and an app.
type cluster struct {
	*localcluster.Cluster
	app            localcluster.AppRunner
	stopApp        func()
	redis, monitor []string // addresses, by node
	token          string   // of a back end
}

func newCluster() (*cluster, error) {
	nodes, err := localcluster.New("", "", 0)
	return &cluster{Cluster: nodes, stopApp: func() {}}, err
}

func (c *cluster) start(ctx context.Context) (err error) {
	c.SetProfile("lan")
	c.AddFlags("--set", "sleep-after=10s", "--memory-limit", "512MiB")
	c.EnableWeb()
	if c.redis, err = c.EnableRedis(); err != nil {
		return err
	}
	ports, err := localcluster.FindPorts(0)
	if err != nil {
		return err
	}
	for i, n := range c.Nodes {
		c.monitor = append(c.monitor, localcluster.HostPort(ports[i].User))
		n.Args = append(n.Args, "--http", c.monitor[i])
	}
	logf("the files are in %s, and profiles at %v", c.Dir, c.monitor)
	if err := c.Run(ctx); err != nil {
		return err
	}
	return c.WithAdmin(ctx, func(within context.Context, a *admin.Client) error {
		appToken, _, err := a.CreateAPIToken(within, admin.APITokenRequest{Name: "app", Role: admin.RoleApp, Prefix: "journal:"})
		if err != nil {
			return err
		}
		c.token, _, err = a.CreateAPIToken(within, admin.APITokenRequest{Name: "backend"})
		return errors.Join(err, c.startApp(ctx, appToken))
	})
}

func (c *cluster) startApp(ctx context.Context, token string) error {
	log, err := os.Create(filepath.Join(c.Dir, "app.log"))
	if err != nil {
		return err
	}
	c.app.Command, c.app.Output, c.app.Errors = []string{"node", "test/endurance/app.mjs"}, io.Discard, log
	c.app.Env = []string{"BATON_NODES=" + strings.Join(c.WebURLs(), ","), "BATON_APP_TOKEN=" + token}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		if err := errors.Join(c.app.Run(ctx), log.Close()); err != nil {
			logf("the app: %v", err)
		}
	})
	c.stopApp = func() {
		cancel()
		running.Wait()
	}
	return nil
}

func (c *cluster) close(keepFiles bool) {
	c.stopApp()
	if keepFiles {
		c.KeepDir()
	}
	c.Close()
}

func (c *cluster) dial(ctx context.Context) (client *baton.Client, err error) {
	err = retry(ctx, func() (err error) {
		client, err = baton.Dial(ctx, baton.ClientConfig{Addrs: c.UserAddrs(rand.IntN(len(c.Nodes))), PKI: c.PKI, RequestTimeout: patience})
		return err
	})
	return client, err
}

// repair starts the nodes that a fault has ended, and waits until the cluster is healthy.
func (c *cluster) repair(ctx context.Context) error {
	for _, n := range c.Nodes {
		if n.Process == nil {
			if err := c.StartNode(n); err != nil {
				return err
			}
		}
	}
	return c.WaitHealthy(ctx, patience)
}

// operate repeats an operator's request until it succeeds.
func (c *cluster) operate(ctx context.Context, request func(context.Context, *admin.Client) error) error {
	return retry(ctx, func() error { return c.WithAdmin(ctx, request) })
}

// verify compares the nodes' copies.
func (c *cluster) verify(ctx context.Context) error {
	var v admin.Verdict
	err := c.operate(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		v, err = a.Verify(ctx)
		return err
	})
	if err == nil && (!v.OK || len(v.Unreachable) > 0) {
		err = fmt.Errorf("verify: %+v", v)
	}
	return err
}
