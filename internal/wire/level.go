package wire

import "errors"

// A feature level is a version of the formats of log and snapshots. A build reads the levels from OldestLevel to
// FeatureLevel, and writes only the cluster's level, which an operator raises after an upgrade. Until then the previous
// build can return.

const (
	// FeatureLevel is the highest feature level that this build can read.
	FeatureLevel = 7
	// OldestLevel is the lowest feature level that this build can read. The code for lower levels is gone, so this build
	// would apply their log entries with other results.
	OldestLevel = 6
	// OldestBackupLevel is the lowest feature level of a full backup that this build can restore. Such a backup has rows
	// and no log entries, and rows only grow.
	OldestBackupLevel = 5
)

// ErrLevelTooOld is wrapped by the errors of CheckOldestLevel.
var ErrLevelTooOld = errors.New("too old for this build")

// CheckOldestLevel returns WRONG_VERSION if level is below OldestLevel. subject names what has the level, such as
// "the backup". It accepts level 0, which a node has until it belongs to a cluster.
func CheckOldestLevel(subject string, level uint32) error {
	if level == 0 || level >= OldestLevel {
		return nil
	}
	advice := "use the release that wrote it"
	if level >= OldestBackupLevel {
		advice = "stop your clients, run `baton snapshot save` with the release that wrote it, and restore that file with this build"
	}
	return Errorf(
		Code_WRONG_VERSION,
		"%s has feature level %d, which is %w (the oldest supported level is %d): %s",
		subject, level, ErrLevelTooOld, OldestLevel, advice,
	)
}
