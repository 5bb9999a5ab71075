package server

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/node/keyring"
	"github.com/baton-cluster/baton/internal/node/rules"
	"github.com/baton-cluster/baton/internal/operator"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// A node's configuration gives the cluster's settings their first values, and never replaces a value. The budgets, the
// lease and the access rules get theirs in the cluster's first entry.

// foundingCommands implements cluster.Config.Birth.
func (n *Node) foundingCommands(clusterID []byte) ([]*wire.Command, error) {
	cmds, err := keyring.FirstGeneration(n.identity, clusterID)
	if access := wire.NewAccessRules(n.cfg.Access, ""); access != nil {
		cmds = append(cmds, &wire.Command{Kind: &wire.Command_SetLimits{SetLimits: &wire.SetLimits{FirstAccess: access}}})
	}
	return cmds, err
}

// offerSettings proposes the configured values that the cluster lacks, unless they could widen access. It runs after the
// node has caught up with the log. A failure does not end the start, because the first cell may be down.
func (n *Node) offerSettings(ctx context.Context) error {
	set := &wire.SetLimits{FirstTuning: operator.TuningRow(n.cfg.Tuning), Maker: makerOf(n.identity), By: "start of " + n.cfg.Name}
	narrowing := map[string]string{wire.RuleIssuer: n.cfg.Access[wire.RuleIssuer], wire.RuleAudience: n.cfg.Access[wire.RuleAudience]}
	set.FirstAccess = wire.NewAccessRules(narrowing, cmp.Or(set.Maker.Id, wire.UnknownMaker))
	tuning, access := n.cluster.FSM().Tuning(), n.cluster.FSM().AccessRules()
	if proto.Equal(set.FirstTuning.With(tuning), tuning) && proto.Equal(set.FirstAccess.With(access), access) {
		var names []string
		n.cluster.FSM().View(func(st *store.Reader) { names = n.cfg.differingSettings(st) })
		if len(names) > 0 {
			n.cfg.Log.Warn("this node follows the cluster's settings, not its own values: see `baton settings`", "settings", names)
		}
		return nil
	}
	cmd := &wire.Command{Kind: &wire.Command_SetLimits{SetLimits: set}}
	var err error
	if n.cells.ID() == wire.FirstCell {
		_, err = n.proposeWithRetry(ctx, cmd)
	} else {
		_, err = n.cells.Propose(ctx, wire.FirstCell, cmd)
	}
	if err != nil {
		n.cfg.Log.Warn("the cluster may lack this node's first values for its settings: see `baton settings`", "err", err)
	}
	return ctx.Err()
}

// offerBackupPolicy proposes the configured backups, and reports whether the cluster has all that it accepts of them.
// That may take several calls, while the first cell is down or recovering.
func (n *Node) offerBackupPolicy(ctx context.Context) bool {
	own := n.cfg.Backups.policy()
	own.Keys, _ = n.cfg.BackupKeys.Texts()
	own.By = "start of " + n.cfg.Name
	var policy *wire.BackupPolicy
	n.cluster.FSM().View(func(st *store.Reader) { policy = st.BackupPolicy() })
	if store.PolicyWithFlags(policy, own) == policy {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTime)
	defer cancel()
	set := &wire.SetBackupPolicy{Policy: own, Maker: makerOf(n.identity)}
	_, _ = n.cells.Propose(ctx, wire.FirstCell, &wire.Command{Kind: &wire.Command_SetBackupPolicy{SetBackupPolicy: set}})
	return false // the next call sees the outcome in this node's own state
}

// makerOf returns a node as the maker of a setting. The id is empty if the node's certificate is not valid.
func makerOf(node *pki.Identity) *wire.Maker {
	holder, _ := node.Verify(node.Certificate())
	return &wire.Maker{Id: holder.ID, Authority: node.Authority()}
}

// differingSettings returns admin.NodeStatus.DifferingSettings.
func (c *Config) differingSettings(st *store.Reader) (names []string) {
	note := func(name string, differs bool) {
		if differs {
			names = append(names, name)
		}
	}
	row := st.Cluster()
	note("redis-budget", c.RedisBudget != 0 && c.RedisBudget != row.GetRedisBudget())
	note("disk-budget", c.DiskBudget != 0 && c.DiskBudget != row.GetDiskBudget())
	note("lease", c.Lease != 0 && c.Lease != st.LeaseDuration())
	for name, value := range c.Access {
		note(name, value != cmp.Or(row.GetAccess().Find(name).GetValue(), rules.Default(name)))
	}
	tuning := row.GetTuning().ProtoReflect()
	for field, value := range operator.TuningRow(c.Tuning).ProtoReflect().Range {
		name := strings.ReplaceAll(strings.TrimSuffix(string(field.Name()), "_us"), "_", "-")
		note(name, tuning.Has(field) && !value.Equal(tuning.Get(field)))
	}
	own, policy := c.Backups.policy(), st.BackupPolicy()
	if b := c.Backups; b != nil && policy != nil {
		note("backup-to", !own.HasSameTarget(policy))
		note("backup-interval", b.Interval != 0 && own.GetIntervalUs() != policy.GetIntervalUs())
		note("backup-retain", b.Retain != 0 && own.GetRetainUs() != policy.GetRetainUs())
	}
	keys, _ := c.BackupKeys.Texts()
	note("backup-encrypt-to", len(keys) > 0 && policy != nil && !slices.Equal(keys, policy.GetKeys()))
	slices.Sort(names)
	return names
}
