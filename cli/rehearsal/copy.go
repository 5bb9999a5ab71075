// Package rehearsal runs a temporary copy of a cluster in this process, to show that a backup can be restored. The
// package is not a stable API.
//
// The copy has its original's tokens, policy and pending work, so it must have no effect outside of its directory:
//
//   - Its policy has no target, and its nodes cannot open a bucket. So it uploads nothing.
//   - Its nodes have no web port and no handlers. So no app serves it, and no alarm or task runs.
//   - It has certificates of its own, listens on loopback, and admits no client.
//   - It opens connections only to its own nodes, although its state has the addresses of the original's nodes.
package rehearsal

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/env/tempdir"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/recovery"
)

const loopback = "127.0.0.1"

// Copy is a cluster with one node for each cell. Call AddCell and restore each cell, then Start, and at last Close.
type Copy struct {
	// Dir is a private directory in TMPDIR, which holds all files.
	Dir    string
	remove func() error
	cells  []*cell
}

type cell struct {
	recovery.NewCluster
	// port keeps the management port until the node starts, because a restore may take hours.
	port port
	node *server.Node // nil until it has started
}

// New creates the directory of a copy.
func New() (*Copy, error) {
	dir, remove, err := tempdir.New("baton-rehearsal-*")
	return &Copy{Dir: dir, remove: remove}, err
}

func (c *Copy) pki() string { return filepath.Join(c.Dir, "pki") }

func (c *Copy) addrs() (addrs []string) {
	for _, cell := range c.cells {
		addrs = append(addrs, cell.MgmtAddr)
	}
	return addrs
}

// AddCell returns the settings with which the caller must restore a cell. clusterID is empty for the first cell, and for
// the others it is the id that the restore of the first cell has returned.
func (c *Copy) AddCell(name, clusterID string) (recovery.NewCluster, error) {
	port, err := reservePort()
	if err != nil {
		return recovery.NewCluster{}, err
	}
	node := fmt.Sprint("rehearsal-", len(c.cells)+1)
	settings := recovery.NewCluster{
		TrustClock: true,                // the copy serves nobody
		Logins:     recovery.KeepLogins, // no site uses the copy
		Data:       filepath.Join(c.Dir, node),
		PKI:        c.pki(),
		InitPKI:    clusterID == "",
		Name:       node,
		MgmtAddr:   port.tcp.Addr().String(),
		By:         "a rehearsal",
		IsCopy:     true,
		Cell:       name,
		ClusterID:  clusterID,
	}
	c.cells = append(c.cells, &cell{NewCluster: settings, port: port})
	if !settings.InitPKI {
		err = pki.Issue(c.pki(), node, []string{loopback})
	}
	return settings, err
}

// Start starts the node of each cell.
func (c *Copy) Start(ctx context.Context) error {
	starts, ctx := errgroup.WithContext(ctx)
	for _, cell := range c.cells {
		starts.Go(func() (err error) {
			cell.port.release()
			cell.node, err = server.Open(ctx, server.Config{
				Name:         cell.Name,
				Cell:         cell.Cell,
				Data:         cell.Data,
				PKI:          cell.PKI,
				UserAddr:     net.JoinHostPort(loopback, "0"),
				MgmtAddr:     cell.MgmtAddr,
				TuneGC:       true,
				Join:         c.addrs(),
				TargetVoters: 1,
				Mux:          handlers.NewMux(),
				Log:          slog.New(slog.DiscardHandler),
				Authorize:    refuseClient,
				Network:      closedNetwork{allowed: c.addrs()},
			})
			if err != nil {
				return fmt.Errorf("cell %s: %w", cell.Cell, err)
			}
			return nil
		})
	}
	return starts.Wait()
}

// Close stops the nodes, and deletes all files.
func (c *Copy) Close() error {
	for _, cell := range c.cells {
		cell.port.release()
		if cell.node != nil {
			_ = cell.node.Close() // its files no longer matter
		}
	}
	if err := c.remove(); err != nil {
		return fmt.Errorf("the copy in %s was not deleted: %w", c.Dir, err)
	}
	return nil
}

var errIsolated = errors.New("this is a rehearsal's copy of a cluster")

func refuseClient(context.Context, server.AuthRequest) (handlers.Identity, error) {
	return handlers.Identity{}, errIsolated
}

// closedNetwork connects only to the allowed addresses.
type closedNetwork struct {
	env.OSNetwork
	allowed []string
}

func (n closedNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if !slices.Contains(n.allowed, addr) {
		return nil, errIsolated
	}
	return n.OSNetwork.Dial(ctx, addr)
}

// port holds one port of loopback, for TCP and UDP.
type port struct {
	tcp net.Listener
	udp net.PacketConn
}

// portAttempts bounds the search for a port that is also free for UDP.
const portAttempts = 20

func reservePort() (p port, err error) {
	for range portAttempts {
		if p.tcp, err = net.Listen("tcp", net.JoinHostPort(loopback, "0")); err != nil {
			break
		}
		if p.udp, err = net.ListenPacket("udp", p.tcp.Addr().String()); err == nil {
			break
		}
		_ = p.tcp.Close()
	}
	return p, err
}

// release may be called again.
func (p port) release() {
	_ = p.tcp.Close()
	_ = p.udp.Close()
}
