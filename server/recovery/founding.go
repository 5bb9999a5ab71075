package recovery

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/backup/transfer"
	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/offline"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

const (
	// foundingWait is how long a node listens for the nodes of an existing cluster before it founds one by itself.
	foundingWait = 10 * time.Second
	// foundingCallersMax bounds the connections that are examined at once.
	foundingCallersMax = 64
)

const joinInstead = "to join it, run `baton token create --role join` on one of its nodes, and start this node with that token and --join, without --init"

// FoundingConfig describes a node that is about to start.
type FoundingConfig struct {
	Data, PKI string
	MgmtAddr  string
	Join      []string
	Backups   backup.Target // nil without scheduled backups
}

// CheckFounding returns WRONG_CLUSTER if the node would found a cluster alone, although its machine seems to belong to a
// cluster already. That happens when the first machine keeps its settings and loses its data directory. Call it before
// the node's certificates are created. It changes no file.
//
// If Data is empty, it looks for backups at the target, calls onListen, and listens on MgmtAddr for ten seconds.
// Like server.Open, it returns INTERNAL if a restore into Data has not finished.
func CheckFounding(ctx context.Context, cfg FoundingConfig, onListen func(time.Duration)) error {
	if err := offline.CheckRestoreFinished(cfg.Data); err != nil {
		return err
	}
	if len(cfg.Join) > 0 || !datadir.IsNewDir(cfg.Data) {
		return nil
	}
	if cfg.Backups != nil {
		other, err := findClusterAt(ctx, cfg.Backups)
		if err != nil {
			return fmt.Errorf("a new cluster is founded only if its backup target has no backups: %w", err)
		}
		if other != "" {
			return wire.Errorf(
				wire.Code_WRONG_CLUSTER,
				"no new cluster was founded, because %v has backups of cluster %s. If that cluster runs: %s. "+
					"If it is lost, use `baton snapshot restore`. A new cluster needs its own backup target",
				cfg.Backups,
				other,
				joinInstead,
			)
		}
	}
	// With certificates that were issued by hand, empty nodes may wait for this one. They run no Raft.
	protocols := []string{rpcnet.ALPNRaft}
	if !pki.IssuedByHand(cfg.PKI) {
		protocols = append(protocols, rpcnet.ALPNGossip, rpcnet.ALPNPeer)
	}
	listener, err := net.Listen("tcp", cfg.MgmtAddr)
	if err != nil {
		return nil // the node's start reports that
	}
	if _, port, _ := net.SplitHostPort(cfg.MgmtAddr); port == "0" { // no node knows the port
		return listener.Close()
	}
	onListen(foundingWait)
	wait, cancel := context.WithTimeout(ctx, foundingWait)
	defer cancel()
	if host := awaitCaller(wait, listener, protocols); host != "" {
		return wire.Errorf(
			wire.Code_WRONG_CLUSTER,
			"no new cluster was founded, because a node of an existing cluster calls this address from %s: %s. "+
				"For a new cluster, stop that node or choose another --mgmt-addr",
			host,
			joinInstead,
		)
	}
	return ctx.Err()
}

// awaitCaller returns the host of the first caller that offers one of the protocols, or "" when ctx ends. It closes
// listener. Callers are not authenticated, because the certificates may have been lost with the data.
func awaitCaller(ctx context.Context, listener net.Listener, protocols []string) string {
	ctx, found := context.WithCancelCause(ctx)
	defer found(nil)
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	config := &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if slices.ContainsFunc(hello.SupportedProtos, func(p string) bool { return slices.Contains(protocols, p) }) {
			host, _, _ := net.SplitHostPort(hello.Conn.RemoteAddr().String())
			found(callerHost(host))
		}
		_ = hello.Conn.Close() // callers retry after a closed connection, but take a TLS alert as final
		return nil, errors.ErrUnsupported
	}}
	var handshakes sync.WaitGroup
	for slots := make(chan struct{}, foundingCallersMax); ; {
		conn, err := listener.Accept()
		if err != nil {
			break
		}
		slots <- struct{}{}
		handshakes.Go(func() {
			_ = tls.Server(conn, config).HandshakeContext(ctx)
			_ = conn.Close()
			<-slots
		})
	}
	<-ctx.Done()
	_ = listener.Close() // it returns when the port is free
	handshakes.Wait()
	host, _ := context.Cause(ctx).(callerHost)
	return string(host)
}

// callerHost is the cause with which awaitCaller ends its wait.
type callerHost string

func (h callerHost) Error() string { return string(h) }

// findClusterAt returns the id of a cluster that has backups at a target, or "".
func findClusterAt(ctx context.Context, t backup.Target) (string, error) {
	var chains []*archive.Chain
	err := transfer.Run(ctx, env.NewHangGuard(), func(ctx context.Context) (err error) {
		chains, err = archive.ListFiles(ctx, t, archive.NamePrefix)
		return err
	})
	if err != nil || len(chains) == 0 {
		return "", err
	}
	return chains[len(chains)-1].ID.Cluster, nil
}
