package admin

import (
	"context"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// FeatureLevel is the newest version of log and snapshots that this build reads. A cluster writes that version after
	// [Client.FinalizeUpgrade].
	FeatureLevel = wire.FeatureLevel
	// WireVersion is the version of the protocols on the user and management ports.
	WireVersion = wire.Version
)

// Upgrade is the result of FinalizeUpgrade. From equals To if there was nothing to finalize.
type Upgrade struct {
	From uint32 `json:"from_feature_level"`
	To   uint32 `json:"feature_level"`
}

// FinalizeUpgrade raises the cluster's feature level to that of its nodes' build. New features then take
// effect, and older builds cannot return. Errors: WRONG_VERSION while a node runs an older build than
// another, UNAVAILABLE while a node does not respond, CONDITION_FAILED if the replicas differ or a setting would fail
// afterwards, CHANGE_UNDER_WAY while nodes join or leave, RETRY while a cell is down or a node lags. It covers all cells,
// and changes none unless all of them are ready. If it is interrupted after that, the nodes complete it by themselves.
func (a *Client) FinalizeUpgrade(ctx context.Context) (Upgrade, error) {
	return call(ctx, a, MethodFinalizeUpgrade, struct{}{})
}
