package recovery

import (
	"context"
	"log/slog"
	"net"
	"net/http"

	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/cluster/repair"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// RepairConfig describes a node whose files are damaged. Cell, Join and ServeHealth are optional.
type RepairConfig struct {
	Name, Data, PKI string
	MgmtAddr        string
	// Advertise returns the address at which other nodes reach the management port.
	Advertise func(bound net.Addr) string
	Cell      string
	Join      []string
	Profile   cluster.Profile
	// ServeHealth opens a port that reports the damage to health checks.
	ServeHealth func(*pki.Identity, *repair.Damaged) (closePort func(), err error)
	Disk        raftlog.Disk
	DiskSpace   database.DiskSpace
	Network     env.Network
	Clock       env.Clock
	Log         *slog.Logger
}

// RepairDamagedNode runs a node whose files are damaged until it has replaced them; see
// repair.Damaged. Meanwhile its ports only report the damage.
func RepairDamagedNode(ctx context.Context, cfg RepairConfig, cause error) (keptLog bool, err error) {
	identity, err := pki.Load(cfg.PKI, cfg.Name)
	if err != nil {
		return false, err
	}
	timings, err := cfg.Profile.Timings()
	if err != nil {
		return false, err
	}
	lock, err := datadir.LockDir(cfg.Data)
	if err != nil {
		return false, err
	}
	defer func() { _ = lock.Close() }()
	mgmt, err := peer.ListenMgmt(peer.MgmtConfig{
		Network: cfg.Network,
		Clock:   cfg.Clock,
		Addr:    cfg.MgmtAddr,
		Log:     cfg.Log,
		TLS:     identity.PeerServer(rpcnet.ALPNPeer, rpcnet.ALPNAdmin),
	})
	if err != nil {
		return false, err
	}
	node, err := repair.NewDamaged(repair.DamagedConfig{
		Lock:      lock,
		Cause:     cause,
		Name:      cfg.Name,
		Advertise: cfg.Advertise(mgmt.Addr()),
		Cell:      cfg.Cell,
		Join:      cfg.Join,
		Timings:   timings,
		Disk:      cfg.Disk,
		DiskSpace: cfg.DiskSpace,
		Network:   cfg.Network,
		Clock:     cfg.Clock,
		Log:       cfg.Log,
	})
	if err != nil {
		_ = mgmt.Close()
		return false, err
	}
	peers, stop := serveDamagedNode(cfg, identity, node, mgmt)
	defer stop()
	if cfg.ServeHealth != nil {
		closePort, err := cfg.ServeHealth(identity, node)
		if err != nil {
			return false, err
		}
		defer closePort()
	}
	return node.AwaitRepair(ctx, peers)
}

// serveDamagedNode serves the management port until stop is called.
func serveDamagedNode(cfg RepairConfig, identity *pki.Identity, node *repair.Damaged, mgmt *peer.Mgmt) (_ *peer.Peers, stop func()) {
	services := peer.NewServices()
	node.RegisterPeerCalls(services)
	cell, logID := node.Group()
	peers := peer.New(peer.Config{
		Self: node.ID, ClusterID: node.ClusterID, Cell: cell, LogID: func() []byte { return logID },
		Services: services, Network: cfg.Network, Clock: cfg.Clock,
		TLS: identity.PeerClient(rpcnet.ALPNPeer), ALPN: rpcnet.ALPNPeer, Identify: pki.Identify, Log: cfg.Log,
	})
	api := peer.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		peer.WriteError(w, wire.Errorf(wire.Code_NOT_LEADER, "%s", node.Describe())) // the caller tries the next node
	}), cfg.Log)
	mgmt.Handle(rpcnet.ALPNPeer, peers.Serve)
	mgmt.Handle(rpcnet.ALPNAdmin, api.Serve)
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = mgmt.Serve() // the node can be repaired without it
	}()
	return peers, func() {
		peers.Close()
		_ = mgmt.Close()
		api.Close()
		<-served
	}
}
