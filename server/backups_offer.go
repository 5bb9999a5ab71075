package server

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// offerRetry is the time between two attempts of a policyOffer.
const offerRetry = time.Second

// policyOffer offers a node's settings as the cluster's backup policy. store.PolicyWithFlags decides what is accepted.
type policyOffer struct {
	flags    *wire.BackupPolicy
	view     func(func(*store.Reader))
	identity *pki.Identity                                                // the node's
	propose  func(context.Context, *wire.Command) ([]*wire.Result, error) // in the first cell
	log      *slog.Logger
}

// try reports whether the offer is settled. It is not while the first cell is down or recovering.
func (o policyOffer) try(ctx context.Context) bool {
	if o.flags.GetTarget() == "" && len(o.flags.GetKeys()) == 0 {
		return true
	}
	var policy *wire.BackupPolicy
	o.view(func(st *store.Reader) { policy = st.BackupPolicy() })
	if store.PolicyWithFlags(policy, o.flags) == policy {
		if parts := differences(o.flags, policy); len(parts) > 0 {
			o.log.Warn(
				"the cluster's backup policy differs from this node's settings, and stays: correct the settings, or use `baton settings set`",
				"differs_in",
				parts,
			)
		}
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTime)
	defer cancel()
	cmd := &wire.SetBackupPolicy{Policy: o.flags, Maker: o.maker()}
	// The next attempt sees the outcome in this node's own state.
	_, _ = o.propose(ctx, &wire.Command{Kind: &wire.Command_SetBackupPolicy{SetBackupPolicy: cmd}})
	return false
}

// maker returns this node as the maker of a policy. Its id is empty if the node's certificate is not valid.
func (o policyOffer) maker() *wire.Maker {
	holder, _ := o.identity.Verify(o.identity.Certificate())
	return &wire.Maker{Id: holder.ID, Authority: o.identity.Authority()}
}

// differences names the parts of a node's settings that a policy does not follow.
func differences(flags, policy *wire.BackupPolicy) (parts []string) {
	if flags.GetTarget() != "" && !flags.HasSameTarget(policy) {
		parts = append(parts, "target")
	}
	if len(flags.GetKeys()) > 0 && !slices.Equal(flags.GetKeys(), policy.GetKeys()) {
		parts = append(parts, "keys")
	}
	if flags.GetTarget() != "" && flags.GetIntervalUs() != policy.GetIntervalUs() {
		parts = append(parts, "interval")
	}
	if flags.GetTarget() != "" && flags.GetRetainUs() != policy.GetRetainUs() {
		parts = append(parts, "retention")
	}
	return parts
}
