package server

import (
	"context"
	"net/http"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/observe/monitor"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

// repairDamagedNode runs a node whose files are damaged until it has replaced them; see
// cluster.Damaged. Meanwhile its ports only report the damage. cfg has its defaults.
func repairDamagedNode(ctx context.Context, cfg Config, cause error) (keptLog bool, err error) {
	var onReturn closers
	defer onReturn.run()
	identity, err := pki.Load(cfg.PKI, cfg.Name)
	if err != nil {
		return false, err
	}
	timings, err := cluster.Profile(cfg.profile()).Timings()
	if err != nil {
		return false, err
	}
	lock, err := datadir.LockDir(cfg.Data)
	if err != nil {
		return false, err
	}
	onReturn.add(func() { _ = lock.Close() })
	mgmt, err := peer.ListenMgmt(peer.MgmtConfig{
		Network: cfg.Network, Clock: cfg.Clock, Addr: cfg.MgmtAddr, Log: cfg.Log, TLS: identity.PeerServer(rpcnet.ALPNPeer, rpcnet.ALPNAdmin),
	})
	if err != nil {
		return false, err
	}
	node, err := cluster.NewDamaged(cluster.DamagedConfig{
		Lock: lock, Cause: cause, Name: cfg.Name, Advertise: advertisedAddr(cfg.AdvertiseMgmt, cfg.AdvertiseHost, mgmt.Addr()),
		Cell: cfg.Cell, Join: cfg.Join, Timings: timings, Disk: cfg.Disk, Room: cfg.newVolume(), Network: cfg.Network, Clock: cfg.Clock, Log: cfg.Log,
	})
	if err != nil {
		_ = mgmt.Close()
		return false, err
	}
	peers := serveDamagedNode(cfg, identity, node, mgmt, &onReturn)
	if cfg.HTTPAddr != "" {
		_, closePort, err := monitor.New(monitor.Config{
			ID: node.ID, Name: cfg.Name, Version: cfg.Version, Data: cfg.Data, Addr: cfg.HTTPAddr, CertificateEnds: identity.NotAfter,
			Lifecycle: func() *admin.Fault { return &admin.Fault{Code: "damaged", Message: node.Describe()} },
			Sources:   func() *monitor.Sources { return nil }, Tail: cfg.tail, Network: cfg.Network, Clock: cfg.Clock, Log: cfg.Log,
		}).Listen()
		if err != nil {
			return false, err
		}
		onReturn.add(closePort)
	}
	return node.AwaitRepair(ctx, peers)
}

// serveDamagedNode serves the management port, and adds its closers to onReturn.
func serveDamagedNode(cfg Config, identity *pki.Identity, node *cluster.Damaged, mgmt *peer.Mgmt, onReturn *closers) *peer.Peers {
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
	onReturn.add(func() {
		peers.Close()
		_ = mgmt.Close()
		api.Close()
		<-served
	})
	return peers
}
