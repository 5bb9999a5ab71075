package server

import (
	"context"
	"fmt"
	"time"

	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// The cluster's limits are in its log. A node's configuration may name them, too: see
// applyLimits for what that means.

// clusterLimit is a limit of the cluster that a node's configuration may name.
type clusterLimit struct {
	name     string // of the flag
	asked    uint64 // by this configuration; 0: nothing
	initial  uint64 // what a cluster has where no configuration named it
	inForce  func(*store.Store) uint64
	command  func(by string) *wire.Command
	readable func(uint64) string
}

func clusterLimits(leaseUS, byteBudget, initialLeaseUS uint64) []clusterLimit {
	return []clusterLimit{{
		name: "byte-budget", asked: byteBudget, initial: wire.ByteBudgetDefault,
		inForce: func(st *store.Store) uint64 { return st.Cluster().GetByteBudget() },
		command: func(by string) *wire.Command {
			return &wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{ByteBudget: byteBudget, By: by}}}
		},
		readable: func(v uint64) string { return fmt.Sprint(v) },
	}, {
		name: "lease", asked: leaseUS, initial: initialLeaseUS,
		inForce: func(st *store.Store) uint64 { return uint64(st.Lease().Microseconds()) },
		command: func(by string) *wire.Command {
			return &wire.Command{Kind: &wire.Command_SetLease{SetLease: &wire.SetLease{LeaseUs: leaseUS, By: by}}}
		},
		readable: func(v uint64) string { return (time.Duration(v) * time.Microsecond).String() },
	}}
}

// askedLimits is the file in the data directory with the limits that the configuration
// named when the node last started, by flag.
const askedLimits = "limits.json"

// rememberLimits notes the limits of a restored cluster as asked for by its first node, so
// that another value in that node's configuration changes them.
func rememberLimits(lock *cluster.DirLock, st *store.Store) error {
	asked := map[string]uint64{}
	for _, l := range clusterLimits(0, 0, 0) {
		asked[l.name] = l.inForce(st)
	}
	return lock.WriteFile(askedLimits, asked)
}

// verdict is what becomes of a limit that a configuration names.
type verdict int

const (
	limitHolds   verdict = iota // nothing is to be done
	limitChanges                // the cluster takes it
	limitIsOlder                // the cluster's was changed since, and stays
	limitClashes                // the node must not start
)

// judge compares a limit in the configuration with the one in force. An operator who
// changes the flag and restarts the node wants the new value. A flag that stayed as it
// was does not undo a later `baton limits set` when its node restarts. A new node has no
// say over what others decided.
func judge(asked, last, inForce, initial uint64, remembered, isNew bool) verdict {
	switch {
	case asked == 0 || asked == inForce:
		return limitHolds
	case isNew && inForce == initial, remembered && asked != last:
		return limitChanges
	case isNew && !remembered:
		return limitClashes
	}
	return limitIsOlder
}

// applyLimits makes the limits in the configuration hold, or says why they do not. It
// runs when the log is caught up with and before the node registers.
func (n *Node) applyLimits(ctx context.Context) error {
	last, asked := map[string]uint64{}, map[string]uint64{}
	remembered, err := n.lock.ReadFile(askedLimits, &last)
	if err != nil {
		return wire.Errorf(wire.Code_INTERNAL, "the limits that the node last started with cannot be read: %v", err)
	}
	initial := n.cfg
	initial.Lease = 0
	for _, l := range clusterLimits(uint64(n.cfg.Lease.Microseconds()), n.cfg.ByteBudget, uint64(initial.askedLease().Microseconds())) {
		var inForce uint64
		var isNew bool
		n.cluster.FSM().View(func(st *store.Store) { inForce, isNew = l.inForce(st), st.Worker(n.id) == nil })
		asked[l.name] = l.asked
		what := []any{"limit", l.name, "asked", l.readable(l.asked), "in_force", l.readable(inForce)}
		switch judge(l.asked, last[l.name], inForce, l.initial, remembered, isNew) {
		case limitChanges:
			n.cfg.Log.Warn("the node's configuration changes a limit of the cluster", what...)
			if _, err := n.proposeWithRetry(ctx, l.command("start of "+n.cfg.Name)); err != nil {
				return err
			}
		case limitIsOlder:
			n.cfg.Log.Warn("a limit of the cluster was changed since it was configured here, and stays: correct this node's configuration, or use `baton limits set`", what...)
		case limitClashes:
			return wire.Errorf(wire.Code_BAD_REQUEST, "the cluster's %s is %s, not %s: start the new node without --%s, and change the cluster's with `baton limits set %s %s`",
				l.name, l.readable(inForce), l.readable(l.asked), l.name, l.name, l.readable(l.asked))
		}
	}
	return n.lock.WriteFile(askedLimits, asked)
}
