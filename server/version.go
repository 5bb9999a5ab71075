package server

import "github.com/baton-cluster/baton/internal/wire"

const (
	// FeatureLevel is the newest version of log and snapshots that this build reads. A cluster writes
	// that version after [admin.Client.FinalizeUpgrade].
	FeatureLevel = wire.FeatureLevel
	// WireVersion is the version of the protocols on the user and management ports.
	WireVersion = wire.Version
)
