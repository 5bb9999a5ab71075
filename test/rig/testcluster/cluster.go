// Package testcluster starts real nodes for tests, on loopback. The nodes run in the test's process, with the files of
// [rig.DataDir] and the log of [rig.Logger], or each in a process of its own and on the disk. They stop when the test ends.
package testcluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

// Options describe a cluster. The zero value gives three nodes with the key-value methods, in this process.
// The nodes admit anyone, and leave each session where the test has placed it.
type Options struct {
	// Processes runs each node as a process of cmd/baton. The other options must then be zero.
	Processes bool
	// Size is the number of nodes that [Start] starts. The default is 3.
	Size int
	// Mux returns the handlers of one node. The default is [handlers.KV].
	Mux func() *handlers.Mux
	// Edit changes the configuration of node i each time that the node is opened.
	Edit func(i int, cfg *server.Config)
}

// Cluster is the nodes of a test. Its slices have an element for each node.
type Cluster struct {
	Options // a change takes effect when a node is opened

	Dir   string // holds a data directory for each node, under the node's name
	PKI   string // what nodes and clients load their certificates from
	Mgmt  []string
	User  []string
	Nodes []*server.Node // nil for a process, and for a node that was never opened

	t         testing.TB
	log       *slog.Logger
	authority string // the directory of Reserve's certificates, also if a test changes PKI
	cells     []string
	processes *processes // nil unless Options.Processes
}

// Start starts a cluster, and returns when its nodes serve.
func Start(t testing.TB, opts Options) *Cluster {
	t.Helper()
	if opts.Processes {
		return startProcesses(t, opts)
	}
	if opts.Size == 0 {
		opts.Size = 3
	}
	c := New(t, opts)
	c.addNodes("", opts.Size)
	return c
}

// New returns a cluster with an authority and no nodes, for a test that calls Reserve and Open itself.
func New(t testing.TB, opts Options) *Cluster {
	t.Helper()
	if opts.Mux == nil {
		opts.Mux = handlers.KV
	}
	c := &Cluster{Options: opts, Dir: rig.DataDir(t), t: t, log: rig.Logger(t)}
	c.authority = filepath.Join(c.Dir, "pki")
	c.PKI = c.authority
	rig.Must(t, pki.Init(c.PKI))
	t.Cleanup(func() {
		for _, n := range c.Nodes {
			if n != nil {
				_ = n.Close()
			}
		}
	})
	return c
}

// Name returns the name of node i: n1 for 0.
func (c *Cluster) Name(i int) string { return fmt.Sprintf("n%d", i+1) }

// Reserve makes the certificate and finds the ports of a further node, and returns its index.
// The empty cell is the first one.
func (c *Cluster) Reserve(cell string) int {
	c.t.Helper()
	if c.Processes {
		c.t.Fatal("a cluster of processes cannot grow")
	}
	i := len(c.Nodes)
	rig.Must(c.t, pki.Issue(c.authority, c.Name(i), []string{"127.0.0.1"}))
	c.Nodes = append(c.Nodes, nil)
	c.Mgmt = append(c.Mgmt, rig.FreeAddr(c.t))
	c.User = append(c.User, rig.FreeAddr(c.t))
	c.cells = append(c.cells, cell)
	return i
}

// AddCell starts three nodes that form a new cell, and returns their indexes once they serve.
// The cell has no slots until the cells are balanced.
func (c *Cluster) AddCell(name string) []int {
	c.t.Helper()
	return c.addNodes(name, 3)
}

func (c *Cluster) addNodes(cell string, count int) (nodes []int) {
	c.t.Helper()
	for range count {
		nodes = append(nodes, c.Reserve(cell))
	}
	rig.Must(c.t, c.Open(nodes...))
	return nodes
}

// Open starts nodes that are new or stopped. They start concurrently, as the nodes of a cell without a majority must.
func (c *Cluster) Open(nodes ...int) error {
	if c.Processes {
		return c.processes.start(nodes)
	}
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for k, i := range nodes {
		wg.Go(func() { errs[k] = c.open(i) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Config returns the configuration that node i is opened with.
func (c *Cluster) Config(i int) server.Config {
	cfg := server.Config{
		Name: c.Name(i), Cell: c.cells[i], Data: filepath.Join(c.Dir, c.Name(i)), PKI: c.PKI,
		UserAddr: c.User[i], MgmtAddr: c.Mgmt[i], Join: c.Mgmt, Expect: c.Size,
		Profile: "local", Mux: c.Mux(), Authorize: server.Anyone, NoSpreading: true, Log: c.log,
	}
	if c.Edit != nil {
		c.Edit(i, &cfg)
	}
	return cfg
}

func (c *Cluster) open(i int) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(rig.DefaultTimeout))
	defer cancel()
	n, err := server.Open(ctx, c.Config(i))
	if err != nil {
		return fmt.Errorf("opening %s: %w", c.Name(i), err)
	}
	c.Nodes[i] = n
	return nil
}

// Kill stops nodes at once, without a drain. A process gets SIGKILL.
func (c *Cluster) Kill(nodes ...int) {
	if c.Processes {
		c.processes.kill(nodes)
		return
	}
	var wg sync.WaitGroup
	for _, i := range nodes {
		wg.Go(func() { _ = c.Nodes[i].Close() })
	}
	wg.Wait()
}

// Client returns a client of the nodes at addrs, or of all nodes. It keeps no standby, so a test can count connections.
func (c *Cluster) Client(addrs ...string) *baton.Client {
	c.t.Helper()
	if len(addrs) == 0 {
		addrs = c.User
	}
	client, err := baton.Dial(rig.Context(c.t), baton.ClientConfig{Addrs: addrs, PKI: c.PKI, NoStandby: true})
	rig.Must(c.t, err)
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

// Admin returns an operator's client.
func (c *Cluster) Admin() *admin.Client {
	c.t.Helper()
	a, err := admin.Dial(rig.Context(c.t), admin.Config{Addrs: c.Mgmt, PKI: c.PKI})
	rig.Must(c.t, err)
	c.t.Cleanup(func() { _ = a.Close() })
	return a
}
