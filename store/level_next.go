//go:build baton_nextlevel

package store

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// LevelProbe changes the state's hash, and nothing that a user sees.
func init() {
	apply := func(tx *state.Tx, _ *wire.LevelProbe, _ *wire.Result) { tx.AllocateEpoch() }
	declare((*wire.Command).GetLevelProbe, apply, properties{wire.FeatureLevel, afterInit, anyCell, runsInRecovery, followersLag})
}
