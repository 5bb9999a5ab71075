package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/accessrules"
	"github.com/baton-cluster/baton/server/internal/keyring"
	"github.com/baton-cluster/baton/server/internal/operator"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/store/state"
)

// The first leader's configuration gives the settings their values, in the cluster's first entry. A later node changes
// none of them, except that it may give backups to a cluster that has none.

// Quotas holds the quotas of a new cluster, as in [admin.Limits]. nil is the default, and 0 is no bound.
type Quotas struct {
	IdentitySessions, IdentityBytes, AddressBytes *uint64
}

// prepareFounding runs those later steps of the start that a wrong configuration makes fail, if this node may found a
// cluster. Otherwise the settings of a failed start would stay.
func (n *Node) prepareFounding(context.Context) error {
	if n.cfg.Expect == 0 || len(n.record.ClusterID()) > 0 {
		return nil
	}
	if n.cfg.hasPlainBackups() && cmp.Or(n.cfg.Cell, "first") == "first" {
		return errPlainBackups
	}
	if w := n.cfg.Web; w != nil && w.CertFile != "" {
		if _, err := tls.LoadX509KeyPair(w.CertFile, w.KeyFile); err != nil {
			return wire.Errorf(wire.Code_BAD_REQUEST, "cannot load the certificate from %s and %s: %w", w.CertFile, w.KeyFile, err)
		}
	}
	return n.bindRedis()
}

// foundingCommands implements cluster.Config.Birth.
func (n *Node) foundingCommands(clusterID []byte) ([]*wire.Command, error) {
	set := &wire.SetLimits{Tuning: operator.TuningRow(n.cfg.Tuning), Access: wire.NewAccessRules(n.cfg.Access, "")}
	if q := n.cfg.Quotas; q != (Quotas{}) {
		d := wire.DefaultIdentityQuota(cmp.Or(n.cfg.DiskBudget, n.cfg.disk().Budget(), wire.DiskBudgetDefault))
		set.IdentityQuota = &wire.Quota{Sessions: *cmp.Or(q.IdentitySessions, &d.Sessions), Bytes: *cmp.Or(q.IdentityBytes, &d.Bytes)}
		set.AddressQuota = &wire.Quota{Bytes: *cmp.Or(q.AddressBytes, new(uint64))}
	}
	cmds, err := keyring.FirstGeneration(n.identity, clusterID)
	if proto.Size(set) > 0 {
		cmds = append(cmds, &wire.Command{Kind: &wire.Command_SetLimits{SetLimits: set}})
	}
	return cmds, err
}

// compareSettings logs the configured values that are not in force, and offers the configured backups.
func (n *Node) compareSettings(ctx context.Context) error {
	var names []string
	n.cluster.FSM().View(func(st *state.Reader) { names = n.cfg.differingSettings(st) })
	if len(names) > 0 {
		n.cfg.Log.Warn("this node follows the cluster's settings, not its own values: see `baton settings`", "settings", names)
	}
	if !n.offerBackupPolicy(ctx) {
		n.spawn(func() {
			for env.Sleep(n.ctx, n.cfg.Clock, time.Second) == nil && !n.offerBackupPolicy(n.ctx) {
			}
		})
	}
	return nil
}

// offerBackupPolicy proposes the configured backups, and reports whether the cluster has all that it accepts of them.
// That may take several calls, while the first cell is down or recovering.
func (n *Node) offerBackupPolicy(ctx context.Context) bool {
	own := n.cfg.Backups.policy()
	own.Keys, _ = n.cfg.BackupKeys.Texts()
	own.By = "start of " + n.cfg.Name
	var policy *wire.BackupPolicy
	n.cluster.FSM().View(func(st *state.Reader) { policy = st.BackupPolicy() })
	if store.PolicyWithFlags(policy, own) == policy {
		return true
	}
	if n.cfg.hasPlainBackups() && len(policy.GetKeys()) == 0 && n.isStrict() {
		n.cfg.Log.Error("the cluster gets no backups from this node's configuration", "err", errPlainBackups)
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
func (c *Config) differingSettings(st *state.Reader) (names []string) {
	note := func(name string, differs bool) {
		if differs {
			names = append(names, name)
		}
	}
	row := st.Cluster()
	note("redis-budget", c.RedisBudget != 0 && c.RedisBudget != row.GetRedisBudget())
	note("disk-budget", c.DiskBudget != 0 && c.DiskBudget != row.GetDiskBudget())
	note("lease", c.Lease != 0 && c.Lease != st.LeaseDuration())
	q := c.Quotas
	note("identity-sessions", q.IdentitySessions != nil && *q.IdentitySessions != row.GetIdentityQuota().GetSessions())
	note("identity-bytes", q.IdentityBytes != nil && *q.IdentityBytes != row.GetIdentityQuota().GetBytes())
	note("address-bytes", q.AddressBytes != nil && *q.AddressBytes != row.GetAddressQuota().GetBytes())
	for name, value := range c.Access {
		note(name, value != cmp.Or(row.GetAccess().Find(name).GetValue(), accessrules.Default(name)))
	}
	tuning := operator.TuningRow(c.ownTuning()).With(row.GetTuning()).ProtoReflect()
	for field, value := range operator.TuningRow(c.Tuning).ProtoReflect().Range {
		name := strings.ReplaceAll(strings.TrimSuffix(string(field.Name()), "_us"), "_", "-")
		note(name, !value.Equal(tuning.Get(field)))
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
