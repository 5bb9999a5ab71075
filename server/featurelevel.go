package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/roster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	// levelInterval is how often the leader checks whether all nodes have been upgraded.
	levelInterval = 2 * time.Second
	// levelTimeout bounds the request to one node.
	levelTimeout = 2 * time.Second
	// levelPatience is how long an upgrade may take before the leader logs which
	// node delays it.
	levelPatience = 10 * time.Minute
)

// levelRaiser raises the cluster's feature level after an upgrade of all nodes.
type levelRaiser struct {
	cluster *cluster.Cluster
	roster  *roster.Roster
	clock   env.Clock
	log     *slog.Logger
}

// raiseLevel runs while this node leads. It raises the cluster's feature level
// to the given level once every server supports it, which enables that level's
// commands. An older node that joins later stops with an error instead of
// applying unknown commands. After patience it logs one warning that names the
// server that delays the upgrade.
func (r levelRaiser) raiseLevel(ctx context.Context, to uint32, patience time.Duration) {
	late, warned := r.clock.Now()+patience, false
	for {
		var level uint32
		r.cluster.FSM().View(func(st *store.Store) { level = st.FeatureLevel() })
		if level >= to {
			return
		}
		err := r.checkAllLevels(ctx, to)
		switch {
		case err == nil:
			raise := &wire.Command{Kind: &wire.Command_RaiseLevel{RaiseLevel: &wire.RaiseLevel{Level: to}}}
			if _, err := r.cluster.ProposeWait(ctx, raise); err != nil {
				r.log.Debug("the feature level could not be raised: trying again", "err", err)
			}
		case !warned && r.clock.Now() >= late && ctx.Err() == nil:
			warned = true
			r.log.Warn("newer features stay off, because a server may be of an older version: upgrade it, or take it out with `baton raft remove` if it is dead",
				"why", err, "feature_level", level, "possible", to)
		}
		if env.Sleep(ctx, r.clock, levelInterval) != nil {
			return
		}
	}
}

// checkAllLevels returns nil if every server responds and supports level. A server that is
// down might return with its old version.
func (r levelRaiser) checkAllLevels(ctx context.Context, level uint32) error {
	servers := r.cluster.Servers()
	if len(servers) == 0 {
		return errors.New("the servers are not known at the moment")
	}
	for _, s := range servers {
		if s.ID == r.roster.Self {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, levelTimeout)
		resp := &wire.LevelResp{}
		err := peer.Invoke(ctx, r.roster.Peers, s.Addr, callLevel, &wire.LevelReq{}, resp)
		cancel()
		if err != nil {
			return fmt.Errorf("%s does not answer: %w", r.roster.WorkerName(s.ID), err)
		}
		if resp.GetLevel() < level {
			return fmt.Errorf("%s is of feature level %d", r.roster.WorkerName(s.ID), resp.GetLevel())
		}
	}
	return nil
}
