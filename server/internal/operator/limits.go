package operator

import (
	"context"
	"reflect"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/accessrules"
	"github.com/baton-cluster/baton/server/internal/trust"
	"github.com/baton-cluster/baton/store/state"
)

func (o *Operator) getLimits(ctx context.Context, _ struct{}) (out admin.Limits, err error) {
	if err := o.cfg.CatchUp(ctx); err != nil {
		return out, err
	}
	o.cfg.State.View(func(st *state.Reader) {
		out = admin.Limits{LeaseUS: st.LeaseDuration().Microseconds(), Keys: []admin.KeyQuota{}}
		out.RedisBudget.Used, out.RedisBudget.Limit = st.RedisBudget()
		out.DiskBudget.Used, out.DiskBudget.Limit = st.DiskBudget()
		out.SessionItems = st.ItemBytesMax()
		out.EraseWithinUS = st.EraseWithin().Microseconds()
		out.Tuning = describeTuning(st.Cluster().GetTuning())
		out.Access = describeAccess(st.Cluster().GetAccess())
		out.OwnTuning = o.cfg.OwnTuning
		identity, address := st.Cluster().GetIdentityQuota(), st.Cluster().GetAddressQuota()
		out.Identity = admin.Quota{Sessions: identity.GetSessions(), Bytes: identity.GetBytes()}
		out.AddressBytes = address.GetBytes()
		keys, used := st.KeyQuotas()
		for i, q := range keys {
			out.Keys = append(out.Keys, admin.KeyQuota{Prefix: q.GetPrefix(), Used: used[i], Limit: q.GetBytes()})
		}
	})
	return out, nil
}

// checkLimits returns an error for a change that the store would refuse. A change takes several commands, and must not
// be applied in part because of one wrong value.
func (o *Operator) checkLimits(c admin.LimitsChange) error {
	isOutside := func(us int64, low, high time.Duration) bool {
		return us != 0 && (us < low.Microseconds() || us > high.Microseconds())
	}
	switch {
	case reflect.DeepEqual(c, admin.LimitsChange{By: c.By}):
		return wire.Errorf(wire.Code_BAD_REQUEST, "no limit to change is given")
	case isOutside(c.LeaseUS, lease.TMin, lease.TMax):
		return wire.Errorf(wire.Code_BAD_REQUEST, "a lease lasts %v to %v", lease.TMin, lease.TMax)
	case isOutside(c.EraseWithinUS, wire.EraseWithinMin, wire.EraseWithinMax):
		return wire.Errorf(wire.Code_BAD_REQUEST, "erase-within is from %v to %v", wire.EraseWithinMin, wire.EraseWithinMax)
	}
	return TuningRow(c.Tuning).Check()
}

func (o *Operator) setLimits(ctx context.Context, c admin.LimitsChange) (admin.Limits, error) {
	if err := o.checkLimits(c); err != nil {
		return admin.Limits{}, err
	}
	if err := o.commitLimits(ctx, c); err != nil {
		return admin.Limits{}, err
	}
	const refused = "the cell has refused the lease: see `baton status`"
	if c.LeaseUS != 0 {
		set := &wire.SetLease{LeaseUs: uint64(c.LeaseUS), By: c.By}
		if err := o.proposeOne(ctx, &wire.Command{Kind: &wire.Command_SetLease{SetLease: set}}, refused); err != nil {
			return admin.Limits{}, err
		}
	}
	lagging := o.cfg.Cells.SpreadSettings(ctx)
	out, err := o.getLimits(ctx, struct{}{})
	if c.Access[wire.RuleAuth] != "" {
		out.KeysProblem = o.cfg.Local.FetchKeys()
	}
	out.Lagging = o.cfg.Cells.Labels(lagging)
	return out, err
}

// auditAccess records new access rules. The record of the request omits them, because an invalid value may be a secret.
func (o *Operator) auditAccess(ctx context.Context, method string, values admin.AccessRules) {
	o.cfg.Audit.With("operator", trust.CallerOf(ctx).Name, "method", method, "outcome", "changed").
		Info("audit", "access", describeAccess(wire.NewAccessRules(values, "")))
}

func describeAccess(a *wire.AccessRules) admin.AccessRules {
	out := admin.AccessRules{}
	for _, rule := range a.GetRules() {
		out[rule.GetName()] = rule.Describe()
	}
	return out
}

// TuningRow converts t to its format in the log. It returns nil if no field of t is set.
func TuningRow(t admin.Tuning) *wire.Tuning {
	if t == (admin.Tuning{}) {
		return nil
	}
	return &wire.Tuning{
		TargetVoters:       t.TargetVoters,
		ReplaceDeadAfterUs: t.ReplaceDeadAfterUS,
		SleepAfterUs:       t.SleepAfterUS,
		HandlerTimeoutUs:   t.HandlerTimeoutUS,
		UserRate:           t.UserRate,
		Spread:             t.Spread,
		ConfirmedReads:     t.ConfirmedReads,
	}
}

func describeTuning(t *wire.Tuning) admin.Tuning {
	if t == nil {
		return admin.Tuning{}
	}
	return admin.Tuning{
		TargetVoters:       t.TargetVoters,
		ReplaceDeadAfterUS: t.ReplaceDeadAfterUs,
		SleepAfterUS:       t.SleepAfterUs,
		HandlerTimeoutUS:   t.HandlerTimeoutUs,
		UserRate:           t.UserRate,
		Spread:             t.Spread,
		ConfirmedReads:     t.ConfirmedReads,
	}
}

// commitLimits commits all parts of a change but the lease, in one command.
func (o *Operator) commitLimits(ctx context.Context, c admin.LimitsChange) error {
	access, err := accessrules.Check(c.Access)
	if err != nil {
		return err
	}
	caller := trust.CallerOf(ctx)
	set := &wire.SetLimits{
		RedisBudget: c.RedisBudget, DiskBudget: c.DiskBudget, EraseWithinUs: uint64(c.EraseWithinUS), ItemBytesMax: c.SessionItems,
		Tuning: TuningRow(c.Tuning), Access: wire.NewAccessRules(access, caller.ID),
	}
	if c.Identity != nil {
		set.IdentityQuota = &wire.Quota{Sessions: c.Identity.Sessions, Bytes: c.Identity.Bytes}
	}
	if c.AddressBytes != nil {
		set.AddressQuota = &wire.Quota{Bytes: *c.AddressBytes}
	}
	if c.Keys != nil {
		set.KeyQuota = &wire.KeyQuota{Prefix: c.Keys.Prefix, Bytes: c.Keys.Limit}
	}
	if proto.Size(set) == 0 {
		return nil
	}
	set.Maker, set.By = caller.Maker(), c.By
	const refused = "nothing was changed: a lock-out came first, or the quotas of keys exceed 100 patterns of 1 KiB each"
	err = o.proposeOne(ctx, &wire.Command{Kind: &wire.Command_SetLimits{SetLimits: set}}, refused)
	if err == nil && set.Access != nil {
		o.auditAccess(ctx, admin.MethodSetLimits.Path, access)
	}
	for err == nil && o.isCountingQuotaUsage() { // each log entry advances the count
		err = o.proposeOne(ctx, &wire.Command{Kind: &wire.Command_Tick{Tick: &wire.Tick{}}}, "")
	}
	return err
}

// isCountingQuotaUsage reports whether the existing keys of a new quota are still being counted.
func (o *Operator) isCountingQuotaUsage() (counts bool) {
	o.cfg.State.View(func(st *state.Reader) {
		list, _ := st.KeyQuotas()
		counts = slices.ContainsFunc(list, func(q *wire.KeyQuota) bool { return q.GetNext() != 0 })
	})
	return counts
}
