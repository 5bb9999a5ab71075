package server

import (
	"context"
	"net"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/cluster/repair"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/server/internal/monitor"
	"github.com/baton-cluster/baton/server/recovery"
)

// repairDamagedNode runs a node whose files are damaged until it has replaced them. cfg has its defaults.
func repairDamagedNode(ctx context.Context, cfg Config, cause error) (keptLog bool, err error) {
	repairConfig := recovery.RepairConfig{
		Name:      cfg.Name,
		Data:      cfg.Data,
		PKI:       cfg.PKI,
		MgmtAddr:  cfg.MgmtAddr,
		Cell:      cfg.Cell,
		Join:      cfg.Join,
		Profile:   cluster.Profile(cfg.profile()),
		Advertise: func(bound net.Addr) string { return advertisedAddr(cfg.AdvertiseMgmt, cfg.AdvertiseHost, bound) },
		Disk:      cfg.Disk,
		DiskSpace: cfg.newVolume(),
		Network:   cfg.Network,
		Clock:     cfg.Clock,
		Log:       cfg.Log,
	}
	if cfg.HTTPAddr != "" {
		repairConfig.ServeHealth = func(identity *pki.Identity, node *repair.Damaged) (func(), error) {
			_, closePort, err := monitor.New(monitor.Config{
				ID: node.ID, Name: cfg.Name, Version: cfg.Version, Data: cfg.Data, Addr: cfg.HTTPAddr, CertificateEnds: identity.NotAfter,
				Lifecycle: func() *admin.Fault { return &admin.Fault{Code: "damaged", Message: node.Describe()} },
				Sources:   func() *monitor.Sources { return nil }, Tail: cfg.tail, Network: cfg.Network, Clock: cfg.Clock, Log: cfg.Log,
			}).Listen()
			return closePort, err
		}
	}
	return recovery.RepairDamagedNode(ctx, repairConfig, cause)
}
