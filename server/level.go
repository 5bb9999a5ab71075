package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	// levelEvery is how often a leader looks whether all nodes have been upgraded.
	levelEvery = 2 * time.Second
	// levelTime bounds the question to one node.
	levelTime = 2 * time.Second
	// levelPatience is how long an upgrade may take before the log says what it waits for.
	levelPatience = 10 * time.Minute
)

// raiseLevel runs while this node leads. When every node of the cluster runs a build of the
// feature level to, it lets the cluster use the commands of that level. An older node that
// joins later stops with a message, instead of applying commands that it does not know. After
// patience it warns, once, of a server that holds the cluster back.
func (n *Node) raiseLevel(ctx context.Context, to uint32, patience time.Duration) {
	late, warned := n.cfg.Clock.Now()+patience, false
	for {
		level := n.featureLevel()
		if level >= to {
			return
		}
		err := n.allOfLevel(ctx, to)
		switch {
		case err == nil:
			raise := &wire.Command{Kind: &wire.Command_RaiseLevel{RaiseLevel: &wire.RaiseLevel{Level: to}}}
			if _, err := n.cluster.ProposeWait(ctx, raise); err != nil {
				n.cfg.Log.Debug("the feature level could not be raised: trying again", "err", err)
			}
		case !warned && n.cfg.Clock.Now() >= late && ctx.Err() == nil:
			warned = true
			n.cfg.Log.Warn("newer features stay off, because a server may be of an older version: upgrade it, or take it out with `baton raft remove` if it is dead",
				"why", err, "feature_level", level, "possible", to)
		}
		if env.Sleep(ctx, n.cfg.Clock, levelEvery) != nil {
			return
		}
	}
}

// featureLevel returns the level of commands that the cluster uses.
func (n *Node) featureLevel() (level uint32) {
	n.cluster.FSM().View(func(st *store.Store) { level = st.FeatureLevel() })
	return level
}

// allOfLevel returns nil if all servers answer, and are of a level at least. A server that
// is down may come back as it was.
func (n *Node) allOfLevel(ctx context.Context, level uint32) error {
	servers := n.cluster.Servers()
	if len(servers) == 0 {
		return errors.New("the servers are not known at the moment")
	}
	for _, s := range servers {
		if s.ID == n.id {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, levelTime)
		resp := &wire.LevelResp{}
		err := peer.Invoke(ctx, n.peers, s.Addr, callLevel, &wire.LevelReq{}, resp)
		cancel()
		if err != nil {
			return fmt.Errorf("%s does not answer: %w", n.roster.Name(s.ID), err)
		}
		if resp.GetLevel() < level {
			return fmt.Errorf("%s is of feature level %d", n.roster.Name(s.ID), resp.GetLevel())
		}
	}
	return nil
}
