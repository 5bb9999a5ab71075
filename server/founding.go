package server

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/node/recovery"
)

// CheckFounding returns WRONG_CLUSTER if [Open] would found a cluster with this node alone, although its machine seems to belong
// to a cluster already. That happens when the first machine keeps its settings and loses its data directory. Call it before
// the node's certificates are created. It reads the fields Data, PKI, MgmtAddr, Join and Backups of cfg, and changes no file.
//
// If Data is empty, it looks for backups at the target, calls onListen, and listens on MgmtAddr for ten seconds.
// Like Open, it returns INTERNAL if a restore into Data has not finished.
func CheckFounding(ctx context.Context, cfg Config, onListen func(time.Duration)) error {
	founding := recovery.FoundingConfig{Data: cfg.Data, PKI: cfg.PKI, MgmtAddr: cfg.MgmtAddr, Join: cfg.Join}
	if cfg.Backups != nil {
		founding.Backups = cfg.Backups.To
	}
	return recovery.CheckFounding(ctx, founding, onListen)
}
