package cluster

import (
	"sync/atomic"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
)

// Levels keeps a node within its cluster's feature level, and raises that level.
//
// Invariant: a server records a level in its data directory before its log can hold an entry of that
// level. So an older build refuses the directory before it opens the log. Complete has the one exception.
type Levels struct {
	cfg     *Config
	record  *datadir.Record
	group   *group.Group
	view    func(func(*state.Reader))
	hashAt  func(index uint64) (hash, at uint64, ok bool) // fsm.FSM.HashAt
	applied atomic.Uint32                                 // the cluster's level in the local state machine
}

// recordApplied copies the cluster's feature level from the local state machine to l.applied, and records it in the
// data directory. Call it whenever that level may have changed.
func (l *Levels) recordApplied() error {
	l.view(func(st *state.Reader) { l.applied.Store(st.FeatureLevel()) })
	return l.record.RaiseLevel(l.applied.Load())
}

// checkCommands returns UPGRADE_NOT_FINAL if a command is above the cluster's level. The first entry of a log sets
// that level itself.
func (l *Levels) checkCommands(cmds []*wire.Command) error {
	level := l.applied.Load()
	if level == wire.FeatureLevel {
		return nil
	}
	for _, c := range cmds {
		if level == 0 {
			level = c.GetInitCluster().GetFeatureLevel()
		}
		if err := store.CheckLevel(c, level); err != nil {
			return err
		}
	}
	return nil
}

// checkJoiner refuses a joining node whose build is too old for the feature level that the log may hold. The caller
// holds the lock on changes of the Raft servers, so Complete cannot raise the level meanwhile.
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
