//go:build baton_nextlevel

package store

import "github.com/baton-cluster/baton/internal/wire"

// LevelProbe changes the state's hash, and nothing that a user sees.
func init() {
	appliers[commandType(&wire.Command_LevelProbe{})] = func(s *Store, _ *wire.Command, _ *wire.Result) { s.allocateEpoch() }
}
