package server

import (
	"context"
	"fmt"
	"time"

	"github.com/baton-cluster/baton/internal/node/recovery"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// The cluster's limits are stored in the replicated state. A node's
// configuration can change them too: see resolveLimit.

// clusterLimit is a cluster-wide limit that a node's configuration can set.
type clusterLimit struct {
	name       string // as in `baton settings`
	configured uint64 // 0: not set
	initial    uint64 // the default of a new cluster
	command    func(by string) *wire.Command
	readable   func(uint64) string
}

func clusterLimits(cfg Config) []clusterLimit {
	leaseUS, redisBudget, diskBudget := uint64(cfg.Lease.Microseconds()), cfg.RedisBudget, cfg.DiskBudget
	cfg.Lease = 0
	return []clusterLimit{{
		name: "redis-budget", configured: redisBudget, initial: cfg.memory().RedisBudget(),
		command: func(by string) *wire.Command {
			return &wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{RedisBudget: redisBudget, By: by}}}
		},
		readable: func(v uint64) string { return fmt.Sprint(v) },
	}, {
		name: "disk-budget", configured: diskBudget, initial: cfg.disk().Budget(),
		command: func(by string) *wire.Command {
			return &wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{DiskBudget: diskBudget, By: by}}}
		},
		readable: func(v uint64) string { return fmt.Sprint(v) },
	}, {
		name: "lease", configured: leaseUS, initial: uint64(cfg.leaseDuration().Microseconds()),
		command: func(by string) *wire.Command {
			return &wire.Command{Kind: &wire.Command_SetLease{SetLease: &wire.SetLease{LeaseUs: leaseUS, By: by}}}
		},
		readable: func(v uint64) string { return (time.Duration(v) * time.Microsecond).String() },
	}}
}

// limitAction is how a starting node handles a limit in its configuration.
type limitAction int

const (
	limitHolds   limitAction = iota // the limit is not configured, or is in force already
	limitChanges                    // the cluster adopts the configured value
	limitIsOlder                    // the cluster's value was changed later, and stays
	limitClashes                    // the values conflict: the node must not start
)

// resolveLimit compares a configured limit with the limit in force. A flag that changed since
// the last start changes the cluster's limit. An unchanged flag does not undo a later `baton
// settings set`. A new node may change only a limit that still has its default.
func resolveLimit(configured, last, inForce, initial uint64, remembered, isNew bool) limitAction {
	switch {
	case configured == 0 || configured == inForce:
		return limitHolds
	case isNew && inForce == initial, remembered && configured != last:
		return limitChanges
	case isNew && !remembered:
		return limitClashes
	}
	return limitIsOlder
}

// applyLimits applies the configured limits to the cluster as resolveLimit decides. It runs
// after the node has caught up with the log, and before it registers.
func (n *Node) applyLimits(ctx context.Context) error {
	last, configured := map[string]uint64{}, map[string]uint64{}
	remembered, err := n.lock.ReadFile(recovery.LimitsFile, &last)
	if err != nil {
		n.cfg.Log.Warn("the limits that the node last started with cannot be read, so its flags change no limit", "err", err)
	}
	for _, l := range clusterLimits(n.cfg) {
		var inForce uint64
		var isNew bool
		n.cluster.FSM().View(func(st *store.Reader) {
			inForce = recovery.LimitsInForce(st)[l.name]
			isNew = st.Worker(n.id) == nil
		})
		configured[l.name] = l.configured
		attrs := []any{"limit", l.name, "asked", l.readable(l.configured), "in_force", l.readable(inForce)}
		switch resolveLimit(l.configured, last[l.name], inForce, l.initial, remembered, isNew) {
		case limitChanges:
			n.cfg.Log.Warn("the node's configuration changes a limit of the cluster", attrs...)
			cmd := l.command("start of " + n.cfg.Name)
			if n.cells.ID() == wire.FirstCell {
				if _, err := n.proposeWithRetry(ctx, cmd); err != nil {
					return err
				}
			} else if _, err := n.cells.Propose(ctx, wire.FirstCell, cmd); err != nil { // a node starts while the first cell is down
				n.cfg.Log.Warn(
					"the limit may be unchanged: use `baton settings set` later, or restart this node",
					append(attrs, "err", err)...)
				configured[l.name] = last[l.name]
			}
		case limitIsOlder:
			n.cfg.Log.Warn(
				"a limit of the cluster was changed since it was configured here, and stays: correct this node's configuration, or use `baton settings set`",
				attrs...)
		case limitClashes:
			return wire.Errorf(
				wire.Code_BAD_REQUEST,
				"the cluster's %s is %s, not %s: start the new node without that value, and change the cluster's with `baton settings set %[1]s=%[3]s`",
				l.name,
				l.readable(inForce),
				l.readable(l.configured),
			)
		}
	}
	return n.lock.WriteFile(recovery.LimitsFile, configured)
}
