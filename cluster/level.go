package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
)

// levelTimeout bounds the request to one server.
const levelTimeout = 5 * time.Second

var methodLevel = peer.Method[*wire.LevelReq, *wire.LevelResp]{Name: "node.level", ServedBy: peer.NodeOfOwnCell}

// Levels keeps a node within its cluster's feature level, and raises that level.
//
// Invariant: a server records a level in its data directory before its log can hold an entry of that
// level. So an older build refuses the directory before it opens the log.
type Levels struct {
	cfg     *Config
	record  *datadir.Record
	group   *group.Group
	view    func(func(*state.Reader))
	applied atomic.Uint32 // the cluster's level in the local state machine
}

// recordApplied copies the cluster's feature level from the local state machine to l.applied, and records it in the
// data directory. Call it whenever that level may have changed.
func (l *Levels) recordApplied() error {
	l.view(func(st *state.Reader) { l.applied.Store(st.FeatureLevel()) })
	return l.record.RaiseLevel(l.applied.Load())
}

// checkCommands returns UPGRADE_NOT_FINAL if a command is above the cluster's level.
func (l *Levels) checkCommands(cmds []*wire.Command) error {
	level := l.applied.Load()
	if level == wire.FeatureLevel {
		return nil
	}
	for _, c := range cmds {
		if err := store.CheckLevel(c, level); err != nil {
			return err
		}
	}
	return nil
}

// checkJoiner refuses a joining node whose build is too old for the feature level that the log may hold. The caller
// holds the lock on changes of the Raft servers, so Finalize cannot raise the level meanwhile.
func (l *Levels) checkJoiner(req *wire.JoinReq) error {
	return checkBuild("node "+req.GetName(), req.GetLevel(), l.record.Level())
}

// checkBuild compares two feature levels: the highest that a build supports (has), and the one that it must read
// (needed). It returns WRONG_VERSION if the build is too old. The argument who names the node in the error.
func checkBuild(who string, has, needed uint32) error {
	if has >= needed {
		return nil
	}
	return wire.Errorf(wire.Code_WRONG_VERSION, "%s runs a build of feature level %d, and needs %d: upgrade it", who, has, needed)
}

// checkFounder refuses to form a cluster with a node whose build has another feature level. A new cluster gets the level of
// its first leader, which the other build might not support.
func checkFounder(id string, level uint32) error {
	if level == wire.FeatureLevel {
		return nil
	}
	return wire.Errorf(
		wire.Code_WRONG_VERSION,
		"node %s runs a build of another feature level: form a cluster from nodes of one release",
		id,
	)
}

// prepare records in the data directory that this node's log may get entries of the given feature level, so that
// older builds refuse the directory. It fails if this build does not support that level.
func (l *Levels) prepare(level uint32) error {
	if err := wire.CheckPeerLevel(level); err != nil {
		return err
	}
	if err := checkBuild("node "+l.cfg.Name, wire.FeatureLevel, level); err != nil {
		return err
	}
	return l.record.RaiseLevel(level)
}

func (l *Levels) serveLevel(_ context.Context, req *wire.LevelReq) (*wire.LevelResp, error) {
	return &wire.LevelResp{Level: wire.FeatureLevel, Node: l.cfg.ID}, l.prepare(req.GetPrepare())
}

// Check is a dry run of Finalize: it returns the levels before and after, and the error with which Finalize would
// refuse. It changes nothing.
func (l *Levels) Check(ctx context.Context) (from, to uint32, err error) {
	return l.applied.Load(), wire.FeatureLevel, l.group.Voters().WithChangeLock(func() error { return l.callServers(ctx, 0) })
}

// Finalize raises the cluster's feature level to that of this build, and returns the levels before
// and after. It runs on the leader. It fails with WRONG_VERSION if the servers' builds have different
// levels, and with UNAVAILABLE if a server does not respond, because that server might return with an
// older build.
func (l *Levels) Finalize(ctx context.Context) (from, to uint32, err error) {
	from = l.applied.Load()
	return from, wire.FeatureLevel, l.group.Voters().WithChangeLock(func() error {
		// The first round changes nothing, so that the nodes can still return to the older build after a refusal.
		if err := l.callServers(ctx, 0); err != nil || from == wire.FeatureLevel {
			return err
		}
		if err := errors.Join(l.prepare(wire.FeatureLevel), l.callServers(ctx, wire.FeatureLevel)); err != nil {
			return fmt.Errorf("the upgrade is partly final, so run the command again: %w", err)
		}
		_, err := group.AwaitResults(ctx, func(done func([]*wire.Result, error)) {
			l.group.Propose([]*wire.Command{{Kind: &wire.Command_RaiseLevel{RaiseLevel: &wire.RaiseLevel{Level: wire.FeatureLevel}}}}, done)
		})
		if err == nil {
			l.cfg.Log.Info("the upgrade is final: older builds cannot return", "feature_level", wire.FeatureLevel)
		}
		return err
	})
}

// callServers checks that each other Raft server responds, and runs a build of the same feature level as this one.
// If the argument prepare is not 0, each server also records that level in its data directory.
func (l *Levels) callServers(ctx context.Context, prepare uint32) error {
	servers := l.group.Servers()
	if len(servers) == 0 {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the servers are not known at the moment")
	}
	for _, s := range servers {
		if s.ID == l.cfg.ID {
			continue
		}
		name := s.ID
		l.view(func(st *state.Reader) { name = cmp.Or(st.Worker(s.ID).GetName(), name) })
		ctx, cancel := context.WithTimeout(ctx, levelTimeout)
		resp, err := methodLevel.Call(ctx, l.cfg.Peers, s.Addr, &wire.LevelReq{Prepare: prepare})
		cancel()
		if err != nil || resp.GetNode() != s.ID {
			return wire.Errorf(
				wire.Code_UNAVAILABLE,
				"node %s does not respond, and might return with an older build: start it, or take it out with `baton leave --dead %[1]s`",
				name,
			)
		}
		peerTooOld := checkBuild("node "+name, resp.GetLevel(), wire.FeatureLevel)
		selfTooOld := checkBuild("node "+l.cfg.Name, wire.FeatureLevel, resp.GetLevel())
		if err := cmp.Or(peerTooOld, selfTooOld); err != nil {
			return err
		}
	}
	return nil
}
