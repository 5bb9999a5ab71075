package server

import (
	"context"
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
}

// try reports whether the offer is settled. It is not while the first cell is down or recovering.
func (o policyOffer) try(ctx context.Context) bool {
	if o.flags.GetTarget() == "" && len(o.flags.GetKeys()) == 0 {
		return true
	}
	var policy *wire.BackupPolicy
	o.view(func(st *store.Reader) { policy = st.BackupPolicy() })
	if store.PolicyWithFlags(policy, o.flags) == policy {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTime)
	defer cancel()
	cmd := &wire.SetBackupPolicy{Policy: o.flags, Maker: makerOf(o.identity)}
	// The next attempt sees the outcome in this node's own state.
	_, _ = o.propose(ctx, &wire.Command{Kind: &wire.Command_SetBackupPolicy{SetBackupPolicy: cmd}})
	return false
}
